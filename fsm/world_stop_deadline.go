package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// hastenWorld shortens the time that the members of w have to stop. The operation may wait for
// other worlds too, as that of a drain does. They keep their time, and so the operation keeps its
// deadline, unless the timeout is for all of them. Hosts then enforce the shorter time. A member
// that has joined by itself may ignore it, so for such a one the whole operation is hastened.
func (s *State) hastenWorld(op *stop, w *world, timeout int64, forAll bool) {
	if forAll || op.open[w.rec.Generation] == op.left || !s.follows(stopHastensOnlyItsWorld) || s.awaitsUnhosted(op, w) {
		s.hasten(op, timeout)
		return
	}
	for _, i := range s.openTargets(op, w) {
		if timeout < s.timeoutOf(op, i, w) {
			s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.ProcTimeoutNs = timeout })
			if op.targets[i].Order != 0 {
				s.scheduleStop(op, i)
			}
		}
	}
}

// awaitsUnhosted reports whether an operation waits for a member of w that no host stops.
func (s *State) awaitsUnhosted(op *stop, w *world) bool {
	return slices.ContainsFunc(s.openTargets(op, w), func(i int) bool { return op.targets[i].Via == nil })
}

// openTargets returns the positions of the members of w that an operation waits for.
func (s *State) openTargets(op *stop, w *world) (open []int) {
	for _, slot := range w.members.from(0) {
		if i, ok := op.index[s.recs.at(slot).seat()]; ok && !op.targets[i].Done {
			open = append(open, i)
		}
	}
	return open
}

// timeoutOf returns how long a target has to stop. w is as for procTimeout.
func (s *State) timeoutOf(op *stop, i int, w *world) int64 {
	timeout := s.procTimeout(op.rec.ProcTimeoutNs, w)
	if w != nil && w.rec.LeaveByNs != 0 {
		timeout = min(timeout, max(w.rec.LeaveByNs-op.targets[i].DueNs, 1)) // members take 0 for their default
	}
	return min(timeout, cmp.Or(op.targets[i].ProcTimeoutNs, timeout))
}

// hasten moves the deadline of a running operation forward, never back. Targets that have their
// orders get new ones, with the shorter timeout.
func (s *State) hasten(op *stop, timeout int64) {
	deadline := s.core.ClockNs + timeout + s.core.Settings.GetStopMarginNs()
	if op.rec.Done || deadline >= op.rec.DeadlineNs {
		return
	}
	s.moveDeadline(op, deadline, timeout)
	for i, t := range op.targets {
		if !t.Done && t.Order != 0 {
			s.scheduleStop(op, i)
		}
	}
}

func (s *State) moveDeadline(op *stop, deadline, timeout int64) {
	rec := proto.CloneOf(op.rec)
	rec.DeadlineNs, rec.ProcTimeoutNs = deadline, timeout
	s.putStop(op, rec)
	s.timer(Timer{AtNs: deadline, Kind: TimerStop, ID: rec.Operation})
	for generation := range sorted(op.open) {
		if w := s.byGeneration[generation]; w != nil {
			s.worldChanged(w) // its hosts are free at another time
		}
	}
}
