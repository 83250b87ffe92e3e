package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file stores stop operations. Their rules are in rules_world_stop.go and
// rules_world_stop_deadline.go.
//
// An operation has one record, and one more for each target: a member that it waits or has waited
// for. Targets are only appended, so the rules identify a target by its position. A target is open
// until it is done. The index and the counts of open targets are derived from the records, and
// checkOpenTargets verifies the counts.
//
// An operation that is done stays in the state while the record of an ended world refers to it. A
// host may still report how one of its programs has ended (testdata/hosts_stop_dead_agent.txt).

// stop is a stop operation.
type stop struct {
	rec       *musterv1.StopRecord
	targets   []*musterv1.StopTarget
	index     map[id.Seat]int // the position of each member in targets
	open      map[uint64]int  // the number of open targets by generation, 0 for Detached members
	openInAll int             // the number of all open targets
}

func newStop() *stop {
	return &stop{index: map[id.Seat]int{}, open: map[uint64]int{}}
}

// putStop stores the record of an operation.
func (s *State) putStop(op *stop, rec *musterv1.StopRecord) {
	op.rec = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Stop{Stop: rec}})
}

// addTarget appends a member of w to the targets of an operation, and returns its position. w is
// nil for a Detached member. The target is not in the digest until the caller calls updateTarget.
func (s *State) addTarget(op *stop, w *world, member *record) int {
	i := len(op.targets)
	op.index[member.seat()] = i
	op.targets = append(op.targets, &musterv1.StopTarget{
		Operation: op.rec.Operation,
		Proc:      member.ref(),
		Place:     uint32(i + 1),
	})
	op.countOpen(w, +1)
	return i
}

// countOpen changes the number of open targets of w by +1 or -1. w is nil for Detached members.
func (op *stop) countOpen(w *world, by int) {
	generation := uint64(0)
	if w != nil {
		generation = w.rec.Generation
	}
	op.open[generation] += by
	op.openInAll += by
}

// awaitsOnly reports whether all open targets of the operation are members of w.
func (op *stop) awaitsOnly(w *world) bool { return op.open[w.rec.Generation] == op.openInAll }

// updateTarget stores a changed copy of a target.
func (s *State) updateTarget(op *stop, i int, change func(t *musterv1.StopTarget)) {
	t := proto.CloneOf(op.targets[i])
	change(t)
	s.putStopTarget(op, i, t)
}

// putStopTarget stores the record of a target.
func (s *State) putStopTarget(op *stop, i int, rec *musterv1.StopTarget) {
	op.targets[i] = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_StopTarget{StopTarget: rec}})
}

// forgetStops drops the operations that are done, oldest first. It keeps those of ended worlds
// whose records still exist, and the stop of the system.
func (s *State) forgetStops() {
	if len(s.stops) == 0 {
		return
	}
	ofEnded := make(map[uint64]bool, len(s.stops))
	for _, rec := range s.ended {
		if rec.Stop != 0 {
			ofEnded[rec.Stop] = true
		}
	}
	for _, generation := range s.preceded.Keys() { // such a world may end after its operation
		ofEnded[s.byGeneration[generation].rec.Stop] = true
	}
	unneeded := slices.DeleteFunc(unsortedKeys(s.stops), func(operation uint64) bool {
		return ofEnded[operation] || operation == s.core.SystemStop
	})
	slices.Sort(unneeded)
	for _, operation := range unneeded {
		if op := s.stops[operation]; op.rec.Done {
			s.entry.digest.dropped("stop", op.rec)
			delete(s.stops, operation)
		}
	}
}
