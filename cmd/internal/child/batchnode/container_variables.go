package batchnode

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/sys/userpath"
)

// Pyxis is Slurm's plugin for the options --container-*. Under its rules the variables of an image
// override the job's, unless --container-env names them. An image from a #MUSTER line follows
// `muster submit` instead: it overrides only software paths such as PATH. No image overrides --env
// or, apart from PATH, the essential variables such as SLURM_*, MUSTER_* and HOME.

// describeContainer saves n.job.Env as n.hostEnv, then adds the image and its variables to n.job.
func (n *node) describeContainer() {
	n.hostEnv = n.job.Env
	env := variablesOf(n.hostEnv)
	n.addImageOfJob(env)
	n.job.Env = env.list()
	n.job.Container = n.batch.Container
	n.job.Container.Image = n.imageOfJob()
}

// addImageOfJob merges the variables of the job's image, if there is one, into env.
func (n *node) addImageOfJob(env variables) {
	if n.jobContainer != nil {
		n.addImage(env, n.jobContainer, n.batch.Container, n.exportOfJob())
	}
}

// addImage merges the variables of c's image into env, by the rules above. export is the value of
// --export.
func (n *node) addImage(env variables, c *nodeContainer, asked slurm.Container, export string) {
	kept := env.only(essential)
	delete(kept, "PATH")
	maps.Copy(kept, env.only(slices.Concat(asked.Env, n.cfg.Explicit)))
	c.dropMissingCertificates(env, typedIn(export))
	isOfMusterLine := c == n.jobContainer && asked.Image == ""
	if isOfMusterLine {
		container.AddVariables(env, c.Env)
	} else {
		maps.Copy(env, variablesOf(c.Env))
	}
	maps.Copy(env, kept)
	n.keepHook(env) // the image may have replaced PYTHONPATH, which --watch-collectives needs
	c.addCommands(env)
}

func (n *node) exportOfJob() string { return variablesOf(n.hostEnv)["SLURM_EXPORT_ENV"] }

// typedIn returns the items of --export that have the form NAME=value.
func typedIn(export string) variables { return slurm.ParseExport(export, variables{}.lookUp).Named }

// dropMissingCertificates removes the inherited variables whose certificates the container lacks.
// The holder's findings do not suffice, since the script may have set others.
func (c *nodeContainer) dropMissingCertificates(env, typed variables) {
	isTyped := func(value string) bool { return slices.Contains(container.Certificates(typed), value) }
	inherited := slices.DeleteFunc(container.Certificates(env), isTyped)
	_ = userpath.As(nil, nil, func(host userpath.FS) { // As can fail only if it changes the user
		container.DropCertificates(env, container.Missing(inherited, c.files(host).Stat))
	})
}

// notesOfExport names the values of --export that have yielded to the image in env.
func (c *nodeContainer) notesOfExport(env variables, export string) []string {
	var beaten []string
	ofImage := variablesOf(c.Env)
	for name, typed := range typedIn(export) {
		value := env[name]
		if name == "PATH" {
			value, typed = WithoutCommands(value), WithoutCommands(typed)
		}
		if value != typed && value == ofImage[name] {
			beaten = append(beaten, name)
		}
	}
	if len(beaten) == 0 {
		return nil
	}
	slices.Sort(beaten)
	return []string{fmt.Sprintf("the image overrides --export for %[1]s; to keep your value, "+
		"add --container-env=%[1]s where you name the image", strings.Join(beaten, ","))}
}

// noteVariables tells the user where the variables of the script may surprise.
func (h *head) noteVariables(env variables) {
	c := h.jobContainer
	for _, note := range slices.Concat(c.Notes(env.list()), c.notesOfExport(env, h.exportOfJob())) {
		h.output.notef("note: %s", note)
	}
}

// noteVariables does the same on the first node of a step. It omits what the script has been told.
func (p *part) noteVariables() {
	if p.inside == nil || p.NodeID != 0 || len(p.Tasks) == 0 {
		return
	}
	env := p.taskVariables(0)
	var notes []string
	if p.Container != nil {
		notes = p.inside.Notes(env.list())
	}
	if p.Container != nil || p.Env.Export != p.node.exportOfJob() {
		notes = append(notes, p.inside.notesOfExport(env, p.Env.Export)...)
	}
	for _, note := range notes {
		p.complain("note: %s", note)
	}
}

// addCommands puts the container's directory with srun first in PATH, in place of any other.
func (c *nodeContainer) addCommands(env variables) {
	env["PATH"] = c.commands + ":" + WithoutCommands(env["PATH"])
}

// addImageOfStep completes the variables of a task in a container.
func (p *part) addImageOfStep(env variables) {
	if p.inside == nil {
		return
	}
	p.inside.addCommands(env) // the PATH from srun may name another node's directory
	if p.Container != nil {
		p.node.addImage(env, p.inside, p.Container.Container, p.Env.Export)
	}
	followsPyxis := p.Container != nil || p.node.batch.Container.Image != ""
	if _, hasPyTorch := env["PYTORCH_VERSION"]; hasPyTorch && followsPyxis {
		p.describeToPyTorch(env)
	}
}

// describeToPyTorch sets RANK, WORLD_SIZE and related variables, as enroot's PyTorch hook does
// under Pyxis. Many scripts for NVIDIA's images rely on them in place of torchrun.
func (p *part) describeToPyTorch(env variables) {
	env["RANK"], env["LOCAL_RANK"] = env["SLURM_PROCID"], env["SLURM_LOCALID"]
	defaults := variables{}
	defaults.set(p.Size, "WORLD_SIZE")
	_, defaults["MASTER_PORT"], _ = net.SplitHostPort(p.node.cfg.Head) // the head no longer listens there
	if nodes, _ := slurm.ExpandHosts(env["SLURM_STEP_NODELIST"]); len(nodes) > 0 {
		defaults["MASTER_ADDR"] = nodes[0]
	}
	if len(p.Tasks) > 1 {
		defaults.set(1, "OMP_NUM_THREADS")
	}
	for name, value := range defaults {
		if _, isSet := env[name]; !isSet {
			env[name] = value
		}
	}
}
