package agent

import (
	"reflect"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	hook "muster/cmd/internal/host/standby"
	musterv1 "muster/proto/muster/v1"
)

const (
	// headStart is how much later than rank 0 the other ranks wake. A rank of PyTorch that finds the
	// port of rank 0 closed sleeps for about half a second.
	headStart = 10 * time.Millisecond
	// firstRankTimeout bounds how long the other ranks of its host wait for rank 0 to start.
	firstRankTimeout = time.Second
)

// takeStandby chooses a warm start if a parked process can become the program.
func (s *rankStart) takeStandby() error {
	if !s.order.GetExec().GetStandby() {
		return nil
	}
	at := seat{machine.GenerationOf(s.order), s.order.GetProc().GetRank()}
	parked, whyCold := s.agent.takeParked(at, s.order, s.spec, s.cpus)
	s.parked = parked
	s.spec.Standby = &keeper.Standby{Hook: hook.RankArchive(), Cold: whyCold}
	if parked != nil && at.rank != 0 {
		s.agent.standbys.at(seat{at.of, 0}).awaitStart()
		s.spec.Standby.Delay = headStart
	}
	return nil
}

// takeParked returns the process that was parked for a rank, or nil and the reason.
func (a *Agent) takeParked(
	at seat, order *musterv1.SpawnOrder, spec keeper.Spec, cpus []int,
) (_ machine.Parked, whyCold string) {
	s := a.standbys.at(at)
	if s == nil && order.GetAttempt() <= 1 {
		return nil, "" // a first attempt always starts cold, which needs no reason
	}
	if s == nil {
		return nil, "no process was parked for the rank on this host"
	}
	parked, earlier, whyCold := s.take(keeper.Gone) // Gone is the reason that later callers get
	s.cancel()
	switch {
	case parked == nil && whyCold == tooSoon:
		return nil, "the run before has ended before a process was parked"
	case parked == nil:
		return nil, whyCold
	case parked.Status().Ended:
		whyCold = parked.Status().Note
	case parked.Status().Pid == 0: // its keeper may hang in the start, and would take no order
		whyCold = "the parked process was not ready yet"
	case a.fence.differs(earlier.Group, s.run.rank.Order, order):
		whyCold = "the devices have changed"
	case limitsOf(s.run.rank.Order) != limitsOf(order):
		whyCold = "the limits have changed"
	case !slices.Equal(earlier.Group.PinnedTo(), cpus):
		whyCold = "the CPUs have changed"
	default:
		whyCold = differs(earlier, spec)
		if whyCold == "" {
			return parked, ""
		}
	}
	a.running.Go(parked.Discard)
	return nil, whyCold
}

// awaitStart waits until the program of s has started, or s is firstRankTimeout old. s may be nil.
func (s *standby) awaitStart() {
	if s == nil {
		return
	}
	select {
	case <-s.started:
	case <-time.After(firstRankTimeout - time.Since(s.since)):
	}
}

// differs returns why a process parked with the earlier Spec cannot run the next; empty if it can.
//
// Only the variables of an attempt may change. The parked process notices when it reads these. Any
// other variable may have been read by the loader, the interpreter or a library in C.
func differs(earlier, next keeper.Spec) string {
	switch {
	case earlier.Program != next.Program || !slices.Equal(earlier.Args, next.Args):
		return "the program or its arguments have changed"
	case earlier.WorkingDirectory != next.WorkingDirectory:
		return "the working directory has changed"
	case !reflect.DeepEqual(earlier.Container, next.Container):
		return "the container was replaced"
	case !reflect.DeepEqual(earlier.User, next.User):
		return "the Unix user or its groups have changed"
	}
	for _, v := range slices.Concat(earlier.Env, next.Env) {
		name, _, _ := strings.Cut(v, "=")
		isSame := slices.Contains(earlier.Env, v) && slices.Contains(next.Env, v)
		if !isSame && hardware.SelectsDevices(name) {
			return "the devices have changed"
		}
		if !isSame && !rankenv.ChangesWithAttempt(name) {
			return "the variable " + name + " has changed"
		}
	}
	return ""
}
