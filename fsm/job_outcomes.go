package fsm

import (
	"bytes"

	musterv1 "muster/proto/muster/v1"
)

// A job keeps two bytes for each replica or task that has ended, since the records of its worlds
// may be dropped at any time. They are stored in small parts, so the end of a task costs the same
// in an array of any size.

const (
	partOutcomes = 512 // in one JobOutcomes
	outcomeBytes = 2
)

// outcome is how a replica or task has ended, as in JobOutcomes. The zero value is none.
type outcome struct{ kind, code byte }

const (
	noOutcome = iota
	outcomeCompleted
	outcomeFailed
	outcomeStopped
	outcomeExited // it has failed with an exit code
)

// outcomeOfWorld returns the outcome of an ended world.
func outcomeOfWorld(rec *musterv1.WorldRecord) outcome {
	switch exit := rec.FirstCause.GetExit(); {
	case rec.Condition.Status == musterv1.Status_STATUS_COMPLETED:
		return outcome{kind: outcomeCompleted}
	case rec.Condition.Status == musterv1.Status_STATUS_STOPPED:
		return outcome{kind: outcomeStopped}
	case exitCode(exit) != 0:
		return outcome{outcomeExited, byte(min(exitCode(exit), 255))}
	}
	return outcome{kind: outcomeFailed}
}

// outcomeCounts counts outcomes.
type outcomeCounts struct{ completed, failed, stopped uint32 }

func (t outcomeCounts) lost() uint32 { return t.failed + t.stopped }
func (t outcomeCounts) all() uint32  { return t.completed + t.lost() }

func tallyOf(outcomes []byte) (t outcomeCounts) {
	for i := 0; i < len(outcomes); i += outcomeBytes {
		switch outcomes[i] {
		case outcomeCompleted:
			t.completed++
		case outcomeFailed, outcomeExited:
			t.failed++
		case outcomeStopped:
			t.stopped++
		}
	}
	return t
}

// partAt returns the first position and the bytes of the part that has a position.
func (r *role) partAt(position uint32) (first uint32, outcomes []byte) {
	first = position - position%partOutcomes
	part, _ := r.parts.Get(first)
	return first, part.GetOutcomes()
}

func (r *role) outcomeAt(position uint32) outcome {
	first, outcomes := r.partAt(position)
	if i := int(position-first) * outcomeBytes; i < len(outcomes) {
		return outcome{outcomes[i], outcomes[i+1]}
	}
	return outcome{}
}

// putOutcome stores the outcome at a position.
func (s *State) putOutcome(r *role, position uint32, o outcome) {
	first, old := r.partAt(position)
	i := int(position-first) * outcomeBytes
	outcomes := make([]byte, max(len(old), i+outcomeBytes))
	copy(outcomes, old)
	outcomes[i], outcomes[i+1] = o.kind, o.code
	s.putPart(r, first, outcomes)
	if r.job.isArray() && s.jobs.dependents[r.job.rec.Generation] != nil {
		s.resolvePart(jobPart{r, position})
	}
}

// clearOutcomes removes some outcomes of a role, so that their replicas or tasks wait again.
func (s *State) clearOutcomes(r *role, clears func(position uint32, kind byte) bool) {
	for _, part := range r.parts.Values() {
		outcomes := bytes.Clone(part.Outcomes)
		for i := 0; i < len(outcomes); i += outcomeBytes {
			if clears(part.First+uint32(i/outcomeBytes), outcomes[i]) {
				clear(outcomes[i : i+outcomeBytes])
			}
		}
		if !bytes.Equal(outcomes, part.Outcomes) {
			s.putPart(r, part.First, outcomes)
		}
	}
	r.next = 0
}

// putPart replaces a part, or drops it if it has no outcome.
func (s *State) putPart(r *role, first uint32, outcomes []byte) {
	for len(outcomes) > 0 && outcomes[len(outcomes)-outcomeBytes] == noOutcome {
		outcomes = outcomes[:len(outcomes)-outcomeBytes]
	}
	_, old := r.partAt(first)
	was, is := tallyOf(old), tallyOf(outcomes)
	r.tally.completed += is.completed - was.completed
	r.tally.failed += is.failed - was.failed
	r.tally.stopped += is.stopped - was.stopped
	part := &musterv1.JobOutcomes{Job: r.job.name(), Role: uint32(r.index), First: first, Outcomes: outcomes}
	if len(outcomes) == 0 {
		r.parts.Delete(first)
	} else {
		r.parts.Set(first, part)
	}
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_JobOutcomes{JobOutcomes: part}})
}

// nextWaiting returns the first position that has neither an outcome nor a world.
func (r *role) nextWaiting() (position uint32, ok bool) {
	for r.next < r.size {
		first, outcomes := r.partAt(r.next)
		for end := min(first+partOutcomes, r.size); r.next < end; r.next++ {
			if i := int(r.next-first) * outcomeBytes; i < len(outcomes) && outcomes[i] != noOutcome {
				continue
			}
			if _, lives := r.worlds.Get(r.next); !lives {
				return r.next, true
			}
		}
	}
	return 0, false
}

// least returns how many replicas of a role must not be lost.
func (r *role) least() uint32 {
	if least := r.spec().MinReplicas; least != nil {
		return *least
	}
	return r.size
}

// hasTooFew reports whether a role has lost more replicas than it may.
func (r *role) hasTooFew() bool { return r.size-r.tally.lost() < r.least() }

// isOver reports whether every replica or task has an outcome.
func (r *role) isOver() bool { return r.tally.all() == r.size }

// isComplete reports whether all remaining replicas have completed. That is final.
func (r *role) isComplete() bool { return r.isOver() && !r.hasTooFew() }
