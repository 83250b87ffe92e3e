package serve

import (
	"context"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
)

// This file copes with the parts of a machine that come up later than its agent.

// bootGrace is how long a missing user or directory only delays a job.
const bootGrace = 10 * time.Minute

// setBootGrace gives an agent its grace. inherited is the value of replacedVariable.
//
// The first agent of a machine gets a grace only as a service, since a person who starts it by hand
// is better served by an error at once.
func setBootGrace(cfg *agent.Config, service *daemon.Systemd, inherited string) {
	if inherited != "" {
		cfg.GraceEnd, _ = time.ParseDuration(inherited) // an agent has formatted it
		return
	}
	cfg.GraceOfReturn = bootGrace
	if service.IsService() {
		cfg.GraceEnd = bootGrace
	}
}

// presentDevices returns those of the asked devices that the machine has now, if an earlier agent
// had the same list. Otherwise a missing device is a mistake, and it returns them all.
func (f *hostFlags) presentDevices(asked []string) []string {
	last := statedir.ReadLastJoin(machine.Local(), f.stateDir)
	if !slices.Equal(last.AskedDevices, asked) {
		return asked
	}
	return slices.DeleteFunc(slices.Clone(asked), func(device string) bool {
		_, err := hardware.CheckDevices([]string{device})
		return err != nil
	})
}

// reloadForNewGPUs makes the agent replace itself once the machine has more GPUs than known. The
// slots, the label, the fence and the variables of ranks all derive from the GPUs, and a start sets
// them together. The ranks keep running.
func reloadForNewGPUs(ctx context.Context, known int, running *agent.Agent, hangups chan<- os.Signal, log hclog.Logger) {
	for gpu.AwaitMore(ctx, known) {
		if running.CheckHandover() == nil {
			log.Info("further GPUs have appeared")
			hangups <- syscall.SIGHUP
			known = gpu.Count() // in case the replacement fails
		}
	}
}
