package workload

import (
	"slices"
	"strings"
	"time"
)

// reactionTime is how long a working cluster may take from a cause to its signal. It includes the
// time in which an agent reconnects after a fault.
const reactionTime = 10 * time.Second

// checkSignal checks that a program is asked to end, or killed, only shortly after a cause.
func (h *poolHistory) checkSignal(run Run, runs []Run) {
	if h.getsNoGrace(run) { // checkKill reports any other kill without a signal
		run = run.withKillAsSignal()
	}
	if run.Signaled.IsZero() {
		return
	}
	near := h.spanOfCause(run, runs)
	if !h.disturbed(near, h.hostsOfPeers(run, runs)...) && !h.hasCauseBesideFaults(run, runs, near) {
		h.failRun(Outcome, run.Signaled, run, run, "%v is asked to end without a cause since %s", run, h.record.Since(near.From))
	}
}

// withKillAsSignal returns a run whose Signaled is when it was first told to end in any way.
func (r Run) withKillAsSignal() Run {
	if r.End == Killed && r.Signaled.IsZero() {
		r.Signaled = r.lastAct()
	}
	return r
}

// spanOfCause returns the span that has the cause of the signal of a run.
func (h *poolHistory) spanOfCause(run Run, runs []Run) Span {
	if h.wasStoppedAs(run, runs, "evicted: unhealthy", "it gives up its hosts") {
		return h.lifeUntil(run.World, run.Signaled) // the world has not recovered from its cause
	}
	return h.lately(run.Signaled, time.Duration(h.jobs[run.World].FinishWithinNs))
}

// hasCauseBesideFaults reports whether more than the outage of a host explains the signal of a run.
func (h *poolHistory) hasCauseBesideFaults(run Run, runs []Run, span Span) bool {
	return h.hasCause(run, runs, span) || h.jobHasCause(run, runs, span) || h.shrinksAtStart(run, runs, span) ||
		h.meetsNewAgent(run, runs, span) || h.isOutOfTime(run) || h.followsPolicy(run, runs)
}

// hostsOfPeers returns the hosts whose loss may end a run. Roles depend on each other.
func (h *poolHistory) hostsOfPeers(run Run, runs []Run) []string {
	if run.Job != "" && h.jobs[run.World].role != taskRole {
		return slices.Concat(h.placed[run.Generation], h.hostsOfJob(run.Job, runs))
	}
	return h.placed[run.Generation]
}

// lately returns the span that has the cause of a signal, if the cluster waits for some time after
// a cause. A fault of the servers is no cause, but delays the reaction to one.
func (h *poolHistory) lately(signaled time.Time, wait time.Duration) Span {
	wait += reactionTime + h.stall
	near, outages := Span{signaled.Add(-wait), signaled}, h.record.Outages()
	for _, o := range slices.Backward(outages) {
		if o.Machine == "" && o.Overlaps(near) {
			near.From = o.From.Add(-wait)
		}
	}
	return near
}

// hasCause reports whether a user, a restore or a program has given a cause to stop a run in a
// span.
func (h *poolHistory) hasCause(run Run, runs []Run, span Span) bool {
	j := h.jobs[run.World]
	failed := func(other Run) bool {
		switch {
		case other.Generation != run.Generation:
			return false
		case !other.Troubled.IsZero():
			return (other.End == Crashed || j.Hang.GetRestart()) && Span{other.Troubled, other.To}.Overlaps(widened(span, 0, leeway))
		}
		// A rank that starts alone stays completed in all later attempts.
		return other.End == Completed && j.FinishWithinNs != 0 && other.To.Before(span.To) && (other.To.After(span.From) || j.restartsRanksAlone())
	}
	return len(h.asked(run.World, span, toStop, toRestart, toUpdate, toRequeue)) > 0 || h.isDrained(run, span) ||
		h.disturbed(span) || slices.ContainsFunc(runs, failed)
}

// jobHasCause is hasCause for the job of a run. Roles depend on each other, and tasks do not.
func (h *poolHistory) jobHasCause(run Run, runs []Run, span Span) bool {
	if run.Job == "" {
		return false
	}
	ended := func(other Run) bool {
		decides := other.End == Crashed || other.End == Completed && h.jobs[other.World].role == primaryRole
		return other.Job == run.Job && decides && Span{other.To, other.To}.Overlaps(widened(span, 0, leeway))
	}
	return len(h.asked(run.Job, span, toStop, toScale, toRestart)) > 0 ||
		h.jobs[run.World].role != taskRole && (slices.ContainsFunc(runs, ended) || h.hasDrainBegun(h.hostsOfJob(run.Job, runs), span))
}

// jobLostHost reports whether a fault or a drain has struck a host of a job in a span.
func (h *poolHistory) jobLostHost(name string, runs []Run, span Span) bool {
	hosts := h.hostsOfJob(name, runs)
	return h.disturbed(span, hosts...) || h.hasDrainBegun(hosts, span)
}

// hostsOfJob returns the hosts that the worlds of a job are known to have had.
func (h *poolHistory) hostsOfJob(name string, runs []Run) (hosts []string) {
	for _, other := range runs {
		if other.Job == name {
			hosts = append(hosts, other.Host)
		}
	}
	for e := range h.events.seen() { // a world can fail without a run
		if h.jobs[e.World].set == name {
			hosts = append(hosts, h.hostsIn(e)...)
		}
	}
	return hosts
}

// shrinksAtStart reports whether an elastic world begins another attempt, since one of its hosts
// was closed in a span, before it had started its ranks.
func (h *poolHistory) shrinksAtStart(run Run, runs []Run, span Span) bool {
	wasClosed := func(host string) bool { return len(h.asked(host, span, toCordon, toDrain)) > 0 }
	if h.jobs[run.World].Elastic == nil || !slices.ContainsFunc(h.placed[run.Generation], wasClosed) {
		return false
	}
	return h.wasStoppedAs(run, runs, "a host has gone before it started its ranks")
}

// meetsNewAgent reports whether the agent of a run, or of its peers, has lost its state, and its
// lease ran into a span. The next agent must await the end of that lease unless the leader has seen
// its predecessor go. Its join then ends the ranks of that host, which is a cause for their peers.
func (h *poolHistory) meetsNewAgent(run Run, runs []Run, span Span) bool {
	hostsOfPeers := h.hostsOfPeers(run, runs)
	return slices.ContainsFunc(h.record.Outages(), func(o Outage) bool {
		forgetsRun := o.Machine == run.Host && !o.From.Before(run.From)
		forgetsPeers := o.Machine != run.Host && slices.Contains(hostsOfPeers, o.Machine)
		return o.Fault == StateLost && (forgetsRun || forgetsPeers) && h.leaseFrom(o.From).Overlaps(span)
	})
}

// leaseFrom returns the longest span of a lease. It does not run during a fault of the servers.
func (h *poolHistory) leaseFrom(report time.Time) Span {
	lease := Span{report, report.Add(h.lease)}
	for _, o := range h.record.Outages() {
		if o.Machine == "" && o.Overlaps(lease) && o.To.Add(h.lease).After(lease.To) {
			lease.To = o.To.Add(h.lease)
		}
	}
	return lease
}

// isOutOfTime reports whether the world of a run may have reached a time limit at its signal.
func (h *poolHistory) isOutOfTime(run Run) bool {
	j := h.jobs[run.World]
	age := run.Signaled.Sub(j.created)
	return j.TimeLimitNs != 0 && age >= time.Duration(j.TimeLimitNs) ||
		slices.ContainsFunc(h.asked(run.World, h.lifeUntil(run.World, run.Signaled), toLimitTime), func(c change) bool { return age >= c.timeLimit })
}

// followsPolicy reports whether the cluster has stopped a run for a reason that its world allows.
func (h *poolHistory) followsPolicy(run Run, runs []Run) bool {
	j := h.jobs[run.World]
	return j.Preemptible && h.wasStoppedAs(run, runs, "preempted") || j.Elastic != nil && h.wasStoppedAs(run, runs, "it grows from") ||
		j.Preemptible && j.set != "" && h.wasStoppedAs(run, runs, "it gives up its hosts, since its job") ||
		j.Timeouts.StartNs != 0 && h.wasStoppedAs(run, runs, "evicted: not Live within")
}

// wasStoppedAs reports whether an event with one of some beginnings lies between the incarnation of
// a run and the next one of its rank, or may have been lost.
func (h *poolHistory) wasStoppedAs(run Run, runs []Run, beginnings ...string) bool {
	for e := range h.events.seen() {
		begins := func(text string) bool { return strings.HasPrefix(e.Text, text) }
		replaced := func(next Run) bool {
			return sameRank(run, next) && run.Incarnation < next.Incarnation && next.Incarnation < e.Number
		}
		if e.Generation == run.Generation && e.Number > run.Incarnation && slices.ContainsFunc(beginnings, begins) && !slices.ContainsFunc(runs, replaced) {
			return true
		}
	}
	return h.events.mayHaveMissed(run.Signaled)
}
