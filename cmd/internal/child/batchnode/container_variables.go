package batchnode

import (
	"maps"
	"net"
	"slices"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/slurm"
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
		n.addImage(env, n.jobContainer, n.batch.Container)
	}
}

// addImage merges the variables of c's image into env, by the rules above.
func (n *node) addImage(env variables, c *nodeContainer, asked slurm.Container) {
	kept := env.only(essential)
	delete(kept, "PATH")
	maps.Copy(kept, env.only(slices.Concat(asked.Env, n.cfg.Explicit)))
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
		p.node.addImage(env, p.inside, p.Container.Container)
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
