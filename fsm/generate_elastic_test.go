package fsm_test

import (
	"fmt"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// makeElastic gives a range of sizes to a world with a program. Some ranges are invalid.
func (g *generator) makeElastic(spec *musterv1.WorldSpec) {
	each := 1 + g.rng.Uint32N(2)
	least := each * (1 + g.rng.Uint32N(2))
	spec.ProcsPerHost, spec.Shape = each, &musterv1.Shape{Dims: []uint32{least}}
	spec.Elastic = &musterv1.Elastic{MinProcs: least, MaxProcs: least + each*g.rng.Uint32N(10), GrowAfterNs: g.seconds(0, 20)}
	if spec.OnFailure = 0; spec.Restart == nil {
		spec.Restart = &musterv1.RestartPolicy{MaxRestarts: 3}
	}
	spec.Restart.Ranks = musterv1.RestartPolicy_RANKS_ALL
}

// checkSizes checks that the size of a world stays once an attempt has ordered a rank, and that
// growth uses no restart.
func (l *ledger) checkSizes(before *ledger) error {
	for generation, w := range l.worlds {
		rec, was := w.Record, before.worlds[generation].Record
		if was == nil {
			continue
		}
		if rec.Attempt == was.Attempt && was.MasterAddress != "" && fsm.Size(rec.Spec) != fsm.Size(was.Spec) {
			return fmt.Errorf("attempt %d of world %s has changed its size after its start", rec.Attempt, rec.World)
		}
		if was.FirstCause.GetFault() == musterv1.Cause_FAULT_GROWTH && rec.Attempt == was.Attempt+1 && rec.Restarts > was.Restarts {
			return fmt.Errorf("world %s has used a restart to grow", rec.World)
		}
	}
	return nil
}
