package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// stop is a stop operation, see world_stop.go.
type stop struct {
	rec     *musterv1.StopRecord
	targets []*musterv1.StopTarget
	index   map[id.Seat]int // of targets
	open    map[uint64]int  // number of targets not done, by generation; Detached members have generation 0
	left    int             // number of targets not done
}

func newStop() *stop {
	return &stop{index: map[id.Seat]int{}, open: map[uint64]int{}}
}

// count adds a target of w, which is nil for Detached members, or removes it. by is +1 or -1.
func (op *stop) count(w *world, by int) {
	generation := uint64(0)
	if w != nil {
		generation = w.rec.Generation
	}
	op.open[generation] += by
	op.left += by
}

// putStopTarget stores the record of a target.
func (s *State) putStopTarget(op *stop, i int, rec *musterv1.StopTarget) {
	op.targets[i] = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_StopTarget{StopTarget: rec}})
}

// putStop stores the record of an operation.
func (s *State) putStop(op *stop, rec *musterv1.StopRecord) {
	op.rec = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Stop{Stop: rec}})
}
