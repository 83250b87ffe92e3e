package workload

import (
	"fmt"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// A planned drain closes a host at once, and drains it at a deadline on the cluster clock. Until
// then it stops only worlds that restart, at the end of a save.

// plannedReason tells a planned drain from others.
const plannedReason = closedReason + ", as planned"

// drain drains a host now, or plans that. Half of the drains that begin now wait for some worlds.
func (u *owner) drain(host string) {
	c := change{wish: toDrain, subject: host, grace: u.drawGrace()}
	if u.percent(50) {
		c.by = u.seconds(2, 10)
	} else {
		c.waits = u.percent(50)
	}
	u.changeHost(c)
}

// drains returns the drains of some hosts that may have stopped a world in a span.
func (h *poolHistory) drains(hosts []string, span Span) (found []change) {
	span = widened(span, leeway, leeway)
	for _, c := range h.changes {
		if c.wish == toDrain && slices.Contains(hosts, c.subject) && slices.ContainsFunc(h.untilDrained(c), span.Overlaps) {
			found = append(found, c)
		}
	}
	return found
}

// untilDrained returns the span from the request of a drain to its latest beginning. A restore can
// bring a plan back, so each later one adds a span.
func (h *poolHistory) untilDrained(c change) []Span {
	if c.by == 0 {
		return []Span{c.Span}
	}
	spans := []Span{h.untilDeadline(c.Span, c.by)}
	for _, restore := range h.record.allRestores() {
		if restore.Overlaps(Span{From: c.From}) {
			spans = append(spans, h.untilDeadline(restore, c.by))
		}
	}
	return spans
}

// untilDeadline adds a time on the cluster clock to a span. That clock stands without a leader.
func (h *poolHistory) untilDeadline(span Span, by time.Duration) Span {
	if span.To.IsZero() {
		return span
	}
	span = widened(span, 0, by+h.stall)
	for _, o := range h.record.Outages() {
		delayed := widened(o.Span, 0, by+reactionTime)
		if o.Machine == "" && o.Overlaps(span) && delayed.To.After(span.To) {
			span.To = delayed.To
		}
	}
	return span
}

// hasDrainBegun reports whether a drain of some hosts may have reached its deadline in a span.
func (h *poolHistory) hasDrainBegun(hosts []string, span Span) bool {
	return slices.ContainsFunc(h.drains(hosts, span), func(c change) bool { return c.mayHaveBegun(span) })
}

// hasFullDrainBegun is hasDrainBegun for the drains that may end a world for good.
func (h *poolHistory) hasFullDrainBegun(hosts []string, span Span) bool {
	return slices.ContainsFunc(h.drains(hosts, span), func(c change) bool { return !c.waits && c.mayHaveBegun(span) })
}

func (c change) mayHaveBegun(span Span) bool { return c.From.Add(c.by - leeway).Before(span.To) }

// isDrained reports whether a drain has given a cause to stop a run in a span.
func (h *poolHistory) isDrained(run Run, span Span) bool {
	j, hosts := h.jobs[run.World], h.placed[run.Generation]
	wasUpdated := len(h.asked(run.World, h.lifeUntil(run.World, span.To), toUpdate)) > 0
	maySave := !j.script.Quiet && (j.script.SaveEvery > 0 || wasUpdated)
	if j.Restart != nil && maySave {
		return len(h.drains(hosts, span)) > 0
	}
	if j.set == "" && !j.asksForRestarts() && !j.Preemptible && j.Elastic == nil {
		return h.hasFullDrainBegun(hosts, span)
	}
	return h.hasDrainBegun(hosts, span)
}

// drainHasRunOut reports whether a run has ended after the grace of a recent drain. That grace
// bounds the whole world, and counts from the drain. So a rank gets only what is left of it if its
// signal comes late: because a fault has held it up, or because its world restarts ranks alone,
// and is stopped meanwhile.
func (h *poolHistory) drainHasRunOut(run Run) bool {
	recently := Span{run.Signaled.Add(-h.lease), run.Signaled} // a restart waits that long for a silent host
	if isHeldUp := h.disturbed(recently, run.Host, ""); isHeldUp {
		recently = h.lately(run.Signaled, 0)
	} else if !h.jobs[run.World].restartsRanksAlone() {
		return false
	}
	return slices.ContainsFunc(h.drains(h.placed[run.Generation], recently), func(c change) bool {
		return c.grace != 0 && run.To.Sub(c.From) >= c.grace
	})
}

// checkPlannedDrain is checkRoom for the deadline of a drain.
func (h *poolHistory) checkPlannedDrain(s sighting, view *musterv1.HostView) string {
	plan := view.Scheduling
	late := time.Duration(s.clockNs - plan.GetSinceNs() - plan.GetDrainByNs())
	if plan.GetDrainByNs() == 0 || late < 2*time.Second+h.stall || h.disturbed(widened(s.Span, late, 0), "") {
		return ""
	}
	return fmt.Sprintf("is not drained %v after its deadline", late)
}
