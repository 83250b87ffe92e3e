package fsm_test

import (
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// finding implements these lines of scripts. A world is watched with "upsert … watched=yes".
//
//	verdict w [text=T rank=N attempt=N late=1s] · slow w [rank=N]
func (s *script) finding(name, world string, o options) *musterv1.Command {
	w := s.State.Record(fsm.AllRights(), world, 0)
	f := &musterv1.CollectiveFinding{Generation: w.Generation, Attempt: uint32(o.number("attempt", uint64(w.Attempt)))}
	var rank *uint32
	if o.has("rank") {
		rank = new(uint32(o.number("rank", 0)))
	}
	switch {
	case name == "verdict":
		f.Verdict = &musterv1.StallVerdict{Rank: rank, Text: o["text"], Code: " (train.py:88)"}
		f.StallNs = w.Stalled.GetFirstNs() - o.duration("late")
	case rank != nil:
		f.Slow = &musterv1.SlowRank{Rank: *rank, TorchRank: *rank, LastPercent: 94, CostNs: 150e6, StepNs: 410e6}
	}
	return commandOf(nil, f)
}
