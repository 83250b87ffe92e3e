package fsm

import musterv1 "muster/proto/muster/v1"

// An array is one job, so it has one turn in the queue, however many of its tasks wait as worlds.
//
// Its next task has that turn. That is the first of the waiting tasks that have not run yet. The
// others come after all worlds that wait at present. When the next task gets hosts, the turn is
// used, and its successor goes to the back of the queue. So a later job waits for one start of the
// array, and the array only waits for the jobs that have arrived before its latest start.
//
// A task that has run, and waits again after a preemption or a failure, keeps a turn of its own.
// So does one whose priority is above that of the next task, which could hold it up for ever.
//
// A released task may become the next one while later tasks wait. It then takes over their turn,
// since they were not held and must not go to the back of the queue with it.
//
// For example, 100 tasks wait for one slot, and then job x arrives with the same priority. The
// order is task 0, x, task 1. If task 0 is canceled while it waits, task 1 gets its turn before x.
//
// See jobs_turns.txt in testdata.

// nextTask returns the task that has the turn of its array; nil if there is none.
func (r *role) nextTask() *world {
	position, ok := r.unstarted.Min()
	if !ok {
		return nil
	}
	w, _ := r.worlds.Get(position)
	return w
}

// followsNextTask reports whether w is a task that waits for the start of an earlier one.
func (s *State) followsNextTask(w *world) bool {
	r, position := s.roleOf(w.rec)
	if r == nil || !s.follows(arraysHaveOneTurn) || !r.unstarted.Contains(position) {
		return false
	}
	next := r.nextTask()
	return next != w && next.rec.Spec.Priority >= w.rec.Spec.Priority
}

// noteOrderOfTasks lets the scheduler ask followsNextTask again for each task. r may be nil.
func (s *State) noteOrderOfTasks(r *role) {
	if r == nil || !s.follows(arraysHaveOneTurn) {
		return
	}
	for _, position := range r.unstarted.Keys() {
		task, _ := r.worlds.Get(position)
		s.worldChanged(task)
	}
}

// passTurnOfArray must follow each change of r.unstarted. former is the next task before that
// change, and may be nil.
func (s *State) passTurnOfArray(r *role, former *world) {
	next := r.nextTask()
	if former == nil || next == nil || next == former || !s.follows(arraysHaveOneTurn) {
		return
	}
	s.worldChanged(former)
	s.worldChanged(next)
	if former.rec.Spec.Priority != next.rec.Spec.Priority {
		s.noteOrderOfTasks(r)
	}
	hasUsedTurn := former.places.Len() > 0
	othersWait := s.pool.waiting.Len() > r.queued.Len()
	hasEnded := s.byGeneration[former.rec.Generation] != former
	isDisplaced := !hasEnded && hasRejoinedQueue(next.rec) && s.followsNextTask(former)
	switch {
	case hasUsedTurn && othersWait:
		s.core.Generation++ // Turns are compared with generations, so they come from the same counter.
		s.updateWorld(next, func(rec *musterv1.WorldRecord) { rec.Turn = s.core.Generation })
	case (hasEnded || !MayAskForHosts(former.rec)) && former.rec.Turn > TurnOf(next.rec):
		// A canceled or held task passes its turn on.
		s.updateWorld(next, func(rec *musterv1.WorldRecord) { rec.Turn = former.rec.Turn })
	case isDisplaced && TurnOf(former.rec) < TurnOf(next.rec):
		s.updateWorld(next, func(rec *musterv1.WorldRecord) { rec.Turn = TurnOf(former.rec) })
	}
}
