package fsm_test

import (
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// collectiveFinding draws a verdict for a stalled world, or else a slow rank; nil if no world is
// watched.
func (g *generator) collectiveFinding() *musterv1.Command {
	var f *musterv1.CollectiveFinding
	for _, w := range fsm.WatchedWorlds(func(read func(*fsm.State)) { read(g.State) }) {
		f = &musterv1.CollectiveFinding{Generation: w.Generation, Attempt: w.Attempt, StallNs: w.Stalled.GetFirstNs()}
		rank := g.rng.Uint32N(3)
		if w.Stalled != nil {
			f.Verdict = &musterv1.StallVerdict{Text: strings.Repeat("stuck", 200*g.rng.IntN(4)), Code: " (a.py:1)"}
			if rank < 2 {
				f.Verdict.Rank = &rank
			}
			break
		}
		f.Slow = &musterv1.SlowRank{Rank: rank / 2, CostNs: g.rng.Int64()}
	}
	if f == nil {
		return nil
	}
	return commandOf(nil, f)
}
