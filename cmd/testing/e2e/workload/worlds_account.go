package workload

import "time"

// checkAccounts checks that the parts of each world's account add up to its whole, and that the
// whole grows exactly as the cluster clock does.
func (h *poolHistory) checkAccounts() {
	type reading struct {
		Span
		startedMs int64 // on the cluster clock
	}
	last := map[uint64]reading{}
	for _, s := range h.sightings {
		for _, w := range s.worlds {
			a := w.Account
			if a == nil {
				continue
			}
			untilNs := s.clockNs
			if worldEnded(w) {
				untilNs = w.Condition.SinceNs
			}
			sum := a.ProductiveMs + a.SavingMs + a.StartingMs + a.RepeatedMs +
				a.StuckMs + a.RestartingMs + a.WaitingMs + a.RunningMs
			now := reading{s.Span, time.Duration(untilNs).Milliseconds() - int64(sum)}
			before, isKnown := last[w.Generation]
			last[w.Generation] = now
			// Reads overlap, so either may be the earlier one.
			isComparable := isKnown && !h.disturbed(Span{before.From, now.To}) && !h.disturbed(Span{now.From, before.To})
			hasDrifted := isComparable && now.startedMs != before.startedMs
			if sum != a.TotalMs || hasDrifted {
				h.record.Failf(Outcome, s.To, []string{w.World}, "%s has the account {%v}, whose start has moved by %d ms",
					w.World, a, now.startedMs-before.startedMs)
				return
			}
		}
	}
}
