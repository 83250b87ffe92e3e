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

// endOfBootGrace returns the uptime at which the grace of this agent ends; 0 if it has none.
//
// An agent that returns gets the grace even without a reboot, as in a container: it has forgotten
// which users exist. The first agent of a machine gets it only as a service, since a person who
// starts it by hand is better served by an error at once. inherited is the value of
// replacedVariable.
func endOfBootGrace(state *statedir.Dir, service *daemon.Systemd, inherited string) time.Duration {
	switch {
	case inherited != "":
		end, _ := time.ParseDuration(inherited) // older agents pass no duration
		return end
	case state.LastJoin().Name != "":
		return state.Machine().Uptime() + bootGrace
	case service.IsService():
		return bootGrace
	}
	return 0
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
