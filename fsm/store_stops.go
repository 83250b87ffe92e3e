package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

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

// addTarget lets an operation wait for a member of w, which is nil for Detached members. The caller
// stores the target.
func (s *State) addTarget(op *stop, w *world, p *record) int {
	i := len(op.targets)
	op.index[p.seat()] = i
	op.targets = append(op.targets, &musterv1.StopTarget{Operation: op.rec.Operation, Proc: p.ref(), Place: uint32(i + 1)})
	op.count(w, +1)
	return i
}

// updateTarget stores a changed copy of a target.
func (s *State) updateTarget(op *stop, i int, change func(t *musterv1.StopTarget)) {
	t := proto.CloneOf(op.targets[i])
	change(t)
	s.putStopTarget(op, i, t)
}

// forgetStops drops finished operations whose worlds were dropped.
func (s *State) forgetStops() {
	if len(s.stops) == 0 {
		return
	}
	kept := make(map[uint64]bool, len(s.stops))
	for _, rec := range s.ended {
		if rec.Stop != 0 {
			kept[rec.Stop] = true
		}
	}
	unneeded := slices.DeleteFunc(unsortedKeys(s.stops), func(operation uint64) bool { return kept[operation] || operation == s.core.SystemStop })
	slices.Sort(unneeded)
	for _, operation := range unneeded {
		if op := s.stops[operation]; op.rec.Done {
			s.entry.digest.dropped("stop", op.rec)
			delete(s.stops, operation)
		}
	}
}
