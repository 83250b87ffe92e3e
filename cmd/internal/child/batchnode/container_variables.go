package batchnode

import (
	"maps"
	"net"
	"slices"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/slurm"
)

// Pyxis is the plugin of Slurm that has the options --container-*. Under its rules each variable of
// an image overrides that of the job, unless --container-env names it. The image of a #MUSTER line
// overrides only what it does under `muster submit`. No image overrides the variables of Slurm, of
// Muster, or of --env.

// describeContainer adds the image of the job to n.job.
func (n *node) describeContainer() {
	n.hostEnv = n.job.Env
	env := variablesOf(n.hostEnv)
	n.addImageOfJob(env)
	n.job.Env = env.list()
	n.job.Container = n.batch.Container
	n.job.Container.Image = n.imageOfJob()
}

// addImageOfJob applies the image of the job, if there is one.
func (n *node) addImageOfJob(env variables) {
	if n.jobContainer != nil {
		n.addImage(env, n.jobContainer, n.batch.Container)
	}
}

// addImage applies the image of a container.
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
	n.keepHook(env)
	c.addCommands(env)
}

func (c *nodeContainer) addCommands(env variables) {
	env["PATH"] = c.commands + ":" + WithoutCommands(env["PATH"])
}

// addImageOfStep completes the variables of a task in a container.
func (p *part) addImageOfStep(env variables) {
	if p.inside == nil {
		return
	}
	p.inside.addCommands(env) // srun may have passed on those of another node
	if p.Container != nil {
		p.node.addImage(env, p.inside, p.Container.Container)
	}
	followsPyxis := p.Container != nil || p.node.batch.Container.Image != ""
	if _, hasPyTorch := env["PYTORCH_VERSION"]; hasPyTorch && followsPyxis {
		p.describeToPyTorch(env)
	}
}

// describeToPyTorch sets what Pyxis and enroot's hook for PyTorch do. Many scripts for NVIDIA's
// images rely on that in place of torchrun.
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
