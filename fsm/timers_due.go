package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// applyDue applies the deadlines that the leader has seen pass, unless something has moved them
// since.
func (s *State) applyDue(d *musterv1.Due) *musterv1.Outcome {
	s.applyWorldTimers(d, false)
	s.beginDueDrains(d.Drains)
	for _, operation := range d.Stops {
		if s.isDue(TimerStop, operation) {
			s.stopTimedOut(s.stops[operation])
		}
	}
	s.applyWorldTimers(d, true)
	for _, p := range d.Detached {
		if s.IsDetached(p) {
			s.dropDetached(id.SeatOf(p))
			s.targetDone(nil, p, "its session ended")
		}
	}
	if s.isDue(TimerPlacement, d.PlaceFrom) {
		s.settle() // a pass begins with settled worlds, and this may start a new one
		s.resumePlacement()
	}
	return &musterv1.Outcome{}
}

// isDue reports whether a deadline has passed by the time of the entry.
func (s *State) isDue(kind TimerKind, id uint64) bool {
	at, ok := s.Deadline(Timer{Kind: kind, ID: id})
	return ok && s.entry.stampNs > at
}

// applyWorldTimers applies the deadlines of the living worlds in d, or those of the ended worlds.
func (s *State) applyWorldTimers(d *musterv1.Due, ended bool) {
	for i := range worldTimers {
		if row := &worldTimers[i]; row.ofEnded == ended {
			row.field.apply(s, d, row)
		}
	}
}

// dueWorld returns the world whose deadline has passed; nil if it has not, or while the timer waits
// for the brake.
func (s *State) dueWorld(row *worldTimer, generation uint64) *musterv1.WorldRecord {
	if row.brake != ignoresBrake && s.Braked() || !s.isDue(row.kind, generation) {
		return nil
	}
	return s.recordFor(row, generation)
}

// dueField is a list of worlds in a Due command.
type dueField interface {
	// add appends a world to the list.
	add(s *State, d *musterv1.Due, generation uint64)
	// apply runs the action of row for each listed world whose deadline has passed.
	apply(s *State, d *musterv1.Due, row *worldTimer)
}

// generationField lists worlds by their generation.
type generationField func(d *musterv1.Due) *[]uint64

func (list generationField) add(_ *State, d *musterv1.Due, generation uint64) {
	*list(d) = append(*list(d), generation)
}

func (list generationField) apply(s *State, d *musterv1.Due, row *worldTimer) {
	for _, generation := range *list(d) {
		if rec := s.dueWorld(row, generation); rec != nil {
			row.act(s, rec)
		}
	}
}

// sinceField lists living worlds, each with a time that the leader saw in its record. The deadline
// counts only if that time is still the same.
type sinceField struct {
	list  func(d *musterv1.Due) *[]*musterv1.WorldSince
	since func(rec *musterv1.WorldRecord) int64
}

func (f sinceField) add(s *State, d *musterv1.Due, generation uint64) {
	seen := &musterv1.WorldSince{Generation: generation, SinceNs: f.since(s.byGeneration[generation].rec)}
	*f.list(d) = append(*f.list(d), seen)
}

func (f sinceField) apply(s *State, d *musterv1.Due, row *worldTimer) {
	for _, seen := range *f.list(d) {
		if rec := s.dueWorld(row, seen.GetGeneration()); rec != nil && f.since(rec) == seen.GetSinceNs() {
			row.act(s, rec)
		}
	}
}
