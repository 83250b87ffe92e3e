package submit

import (
	"context"
	"fmt"
	"time"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
)

// A shell is warned of the two ends that are known beforehand:
//
//	end                                   warnings
//	its time limit                        shellWarning before it
//	a planned drain of one of its hosts   at once, shellWarning before it, and if it is withdrawn
//
// Both may change, and each new deadline gets its own warnings. A drain after the time limit gets
// no warning.

// shellWarning is how long before its end a shell is warned.
const shellWarning = 5 * time.Minute

// warnOfEnds prints the warnings until ctx ends.
func (s *shell) warnOfEnds(ctx context.Context) {
	var warnings shellWarnings
	warn := func(text string) {
		if text != "" {
			fmt.Fprintf(s.cmd.ErrOrStderr(), "\r\nmuster: %s\r\n", text)
		}
	}
	_ = s.poll(ctx, func(world *musterv1.WorldView, _ *musterv1.ProcView) bool { // the exec reports errors
		warn(warnings.ofLimit(world))
		requestCtx, cancel := context.WithTimeout(ctx, s.c.Timeout)
		defer cancel()
		if hosts, err := s.cluster.Hosts(requestCtx, &musterv1.HostsRequest{World: s.name}); err == nil {
			warn(warnings.ofDrain(world, hosts.GetHosts()))
		}
		return false
	})
}

// shellWarnings remembers the warnings that a shell has got. Its methods return the next warning,
// or "" if none is due.
type shellWarnings struct {
	limitNs int64 // the time limit of the last warning
	drain   drainWarning
}

// drainWarning identifies a warning of a planned drain. The zero value stands for no plan.
type drainWarning struct {
	host   string
	atNs   int64 // by the cluster's clock
	isNear bool  // the drain is at most shellWarning away
}

func (w *shellWarnings) ofLimit(world *musterv1.WorldView) string {
	limit := world.GetSpec().GetTimeLimitNs()
	left := time.Duration(limit - world.GetTimeUsedNs())
	if limit == w.limitNs || left <= 0 || left > shellWarning {
		return ""
	}
	w.limitNs = limit
	return fmt.Sprintf("%s reaches its time limit in %v; save your work, or run 'muster world update %[1]s --time LIMIT'",
		world.GetWorld(), left.Round(time.Second))
}

func (w *shellWarnings) ofDrain(world *musterv1.WorldView, hosts []*musterv1.HostView) string {
	if isEnding(world) || len(hosts) == 0 { // a drain that has begun is no longer planned
		return ""
	}
	host := nextDrained(world, hosts)
	plan := host.GetScheduling()
	left := time.Duration(host.GetDrainInNs())
	before := w.drain
	w.drain = drainWarning{}
	if host != nil {
		w.drain = drainWarning{host: host.GetName(), atNs: plan.GetSinceNs() + plan.GetDrainByNs(), isNear: left <= shellWarning}
	}
	switch {
	case w.drain == before, isAnyDraining(hosts):
		return ""
	case host == nil:
		return fmt.Sprintf("the drain of host %s will no longer stop %s", render.OneLine(before.host), world.GetWorld())
	}
	why := ""
	if plan.GetReason() != "" {
		why = " (" + render.OneLine(plan.GetReason()) + ")"
	}
	return fmt.Sprintf("%s ends in %v, when its host %s is drained%s; save your work before that",
		world.GetWorld(), left, render.OneLine(host.GetName()), why)
}

// nextDrained returns the host whose planned drain would end a world, or nil.
func nextDrained(world *musterv1.WorldView, hosts []*musterv1.HostView) (next *musterv1.HostView) {
	limit := world.GetSpec().GetTimeLimitNs()
	for _, host := range hosts {
		isPlanned := host.GetScheduling().GetDrainByNs() != 0
		precedesLimit := limit == 0 || host.GetDrainInNs() < limit-world.GetTimeUsedNs()
		isEarliest := next == nil || host.GetDrainInNs() < next.GetDrainInNs()
		if isPlanned && precedesLimit && isEarliest {
			next = host
		}
	}
	return next
}

// isAnyDraining ignores a drain that waits for the shell.
func isAnyDraining(hosts []*musterv1.HostView) bool {
	for _, host := range hosts {
		if c := host.GetScheduling(); c.GetState() == musterv1.Scheduling_STATE_DRAINING && !c.Waits {
			return true
		}
	}
	return false
}
