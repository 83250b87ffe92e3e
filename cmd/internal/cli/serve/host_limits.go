package serve

import (
	"cmp"
	"os"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/parse"
)

// confinementFlags determine whether a host gives its ranks control groups.
type confinementFlags struct {
	cgroups   string
	processes uint32
	fenceGPUs bool
	pinCPUs   bool
}

func (f *confinementFlags) register(cmd *cobra.Command) {
	flagdef.Choice(cmd, &f.cgroups, "cgroups", cmp.Or(os.Getenv("MUSTER_CGROUPS"), "auto"),
		"use of control groups, which enforce the limits of ranks: auto (where the agent may), "+
			"delegated (also in a group of cgroup 2 that systemd has not marked as the agent's own), or off; or set MUSTER_CGROUPS")
	flagdef.Uint32(cmd, &f.processes, "max-processes", 0, "number of processes and threads that a rank may have if its world gives none "+
		"(default: a quarter of what the machine allows)")
	flagdef.Bool(cmd, &f.fenceGPUs, "fence-gpus", false,
		"let ranks open only the GPUs of their world, whose numbers then begin at 0; needs root and control groups")
	flagdef.Bool(cmd, &f.pinCPUs, "pin-cpus", true,
		"give each rank with a whole number of CPUs its own cores, near its GPUs; needs control groups")
}

func (f *confinementFlags) confinement() (agent.Confinement, error) {
	switch f.cgroups {
	case "auto", "delegated":
		return agent.Confinement{
			Enabled: true, Delegated: f.cgroups == "delegated", Processes: f.processes, FenceGPUs: f.fenceGPUs,
			PinCPUs: f.pinCPUs,
		}, specflags.CheckMaxProcesses(f.processes)
	case "off":
		if f.fenceGPUs {
			return agent.Confinement{}, parse.Usagef("--fence-gpus needs control groups: omit it, or --cgroups off")
		}
		if f.processes != 0 {
			return agent.Confinement{}, parse.Usagef("--max-processes needs control groups: omit it, or --cgroups off")
		}
		return agent.Confinement{Why: "its agent has --cgroups off"}, nil
	}
	return agent.Confinement{}, parse.Usagef("--cgroups %q: give auto, delegated or off", f.cgroups)
}
