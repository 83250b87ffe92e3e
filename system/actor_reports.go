package system

import (
	"maps"
	"slices"
	"sync"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The reports of one session reach the log in order, but those of two sessions need not. A member
// sends a failure, gives up its stalled session, repeats the failure in a new session, and then
// reports the recovery. If the first report arrives now, it would fail the actor again.
//
// So once a session has reported on the actors of a member or rank, the leader ignores what earlier
// sessions report about these actors. Nothing is lost, because a member repeats in its new session
// all that was not acknowledged. The sessions of an earlier term cannot reach the log at all.

// actorReporters remembers the latest session that has reported on the actors of each subject. The
// zero value is ready for use. Safe for concurrent use.
type actorReporters struct {
	mu     sync.Mutex
	latest map[subject]uint64 // reporter.serial
	kept   int                // entries that the last pruning has left
}

// withoutDelayed returns the reports of a session without what they say too late about actors. Call
// it in the order in which reports enter the log. It may replace elements of reports.
func (a *actorReporters) withoutDelayed(reports []*musterv1.ProcReport, serial uint64) []*musterv1.ProcReport {
	for i, p := range reports {
		isAboutActors := len(p.FailedActors) > 0 || len(p.RecoveredActors) > 0 || p.ListsAllFailed
		if isAboutActors && !a.noteIfLatest(subjectOf(p.Proc, p.HeldOrder), serial) {
			// Omits FailedActors, RecoveredActors, ListsAllFailed: they are out of date.
			reports[i] = &musterv1.ProcReport{Proc: p.Proc, HeldOrder: p.HeldOrder, Health: p.Health, Cause: p.Cause}
		}
	}
	return reports
}

// noteIfLatest records that a session reports on the actors of s, unless a later session has.
func (a *actorReporters) noteIfLatest(s subject, serial uint64) (isLatest bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.latest[s] > serial {
		return false
	}
	if a.latest == nil {
		a.latest = map[subject]uint64{}
	}
	a.latest[s] = serial
	return true
}

// prune forgets the incarnations and runs that have ended, whenever the table has doubled.
func (a *actorReporters) prune(state State) {
	var all []subject
	a.mu.Lock()
	if len(a.latest) >= max(2*a.kept, pruneChunk) {
		all = slices.Collect(maps.Keys(a.latest))
	}
	a.mu.Unlock()
	for chunk := range slices.Chunk(all, pruneChunk) {
		state.Read(func(st *fsm.State) {
			chunk = slices.DeleteFunc(chunk, func(s subject) bool { return s.isPresent(st) })
		})
		a.mu.Lock()
		for _, s := range chunk {
			delete(a.latest, s)
		}
		a.kept = len(a.latest)
		a.mu.Unlock()
	}
}

// isPresent reports whether s is the present incarnation or run of its seat.
func (s subject) isPresent(st *fsm.State) bool {
	if s.order != 0 {
		return st.HeldVerdict(s.Ref(), s.order) == nil
	}
	return st.Present(s.Ref()) == s.Incarnation
}
