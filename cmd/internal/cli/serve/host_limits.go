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
	// requiresFence reports whether --fence-gpus was given, and is on.
	requiresFence func() bool
	pinCPUs       bool
}

func (f *confinementFlags) register(cmd *cobra.Command) {
	flagdef.Choice(cmd, &f.cgroups, "cgroups", cmp.Or(os.Getenv("MUSTER_CGROUPS"), "auto"),
		"use of cgroups to enforce resource limits: auto (where the agent has permission), "+
			"delegated (also in a v2 cgroup that systemd has not marked as delegated to the agent), or off; can also be set with MUSTER_CGROUPS")
	flagdef.Uint32(cmd, &f.processes, "max-processes", 0,
		"maximum number of processes and threads per rank, for worlds that do not set a limit (default: a quarter of the machine's limit)")
	flagdef.Bool(cmd, &f.fenceGPUs, "fence-gpus", true,
		"allow ranks to open only their own world's GPUs, which are then numbered from 0; requires root and cgroups, "+
			"and if you pass this flag, the agent refuses to start without a fence")
	f.requiresFence = func() bool { return f.fenceGPUs && cmd.Flags().Changed("fence-gpus") }
	flagdef.Bool(cmd, &f.pinCPUs, "pin-cpus", true,
		"pin each rank that requests a whole number of CPUs to dedicated cores near its GPUs; requires cgroups")
}

func (f *confinementFlags) confinement() (agent.Confinement, error) {
	switch f.cgroups {
	case "auto", "delegated":
		return agent.Confinement{
			Enabled: true, Delegated: f.cgroups == "delegated", Processes: f.processes, FenceGPUs: f.fenceGPUs,
			RequiresFence: f.requiresFence(), PinCPUs: f.pinCPUs,
		}, specflags.CheckMaxProcesses(f.processes)
	case "off":
		if f.requiresFence() {
			return agent.Confinement{}, parse.Usagef("--fence-gpus requires cgroups; remove either this flag or --cgroups off")
		}
		if f.processes != 0 {
			return agent.Confinement{}, parse.Usagef("--max-processes requires cgroups; remove either this flag or --cgroups off")
		}
		return agent.Confinement{Why: "its agent has --cgroups off"}, nil
	}
	return agent.Confinement{}, parse.Usagef("--cgroups %q: give auto, delegated or off", f.cgroups)
}
