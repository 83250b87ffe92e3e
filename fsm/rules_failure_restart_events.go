package fsm

import musterv1 "muster/proto/muster/v1"

// Each restart has one event that says its scope and its cause (Event.restart). For a world, that
// is KIND_RESTARTED, when its ranks have ended and the cause is final. For a job that replaces its
// worlds, it is the event of the status Restarting (setJobCondition).
//
// The worlds of a job also restart one by one, for example when the job is preempted. The restart
// of the last one has the scope of the job, since it leaves no rank of the earlier attempts.

// Short names for the scopes.
const (
	scopeRanks = musterv1.Restart_SCOPE_RANKS
	scopeWorld = musterv1.Restart_SCOPE_WORLD
	scopeJob   = musterv1.Restart_SCOPE_JOB
)

// describeRestart returns Event.restart, which older rules lack.
func (s *State) describeRestart(scope musterv1.Restart_Scope, fault musterv1.Cause_Fault) *musterv1.Restart {
	if !s.follows(restartsSayTheirCause) {
		return nil
	}
	return &musterv1.Restart{Scope: scope, Fault: fault}
}

// emitRestarted emits the event that ranks of w start again. The ranks must ascend.
func (s *State) emitRestarted(w *world, ranks []uint32, restart *musterv1.Restart, text string) {
	e := eventOfRanks(w.rec, musterv1.Event_KIND_RESTARTED, musterv1.Role_ROLE_WORKER, ranks)
	e.Restart = restart
	e.Text = text
	s.emit(e)
}

// endedEpisode is what nextAttempt knows about the restart that it completes.
type endedEpisode struct {
	cause *musterv1.Cause
	// isWhole: no rank of the world goes on.
	isWhole bool
	// isAtLimit: the world was requeued for a time limit. The cause differs if the world was
	// restarting already when its job reached the limit.
	isAtLimit bool
}

// describeEpisode returns Event.restart for an episode of w.
func (s *State) describeEpisode(w *world, e endedEpisode) *musterv1.Restart {
	fault := e.cause.GetFault()
	if e.isAtLimit {
		fault = musterv1.Cause_FAULT_TIME_LIMIT
	}
	switch {
	case !e.isWhole:
		return s.describeRestart(scopeRanks, fault)
	case s.jobGoesOnBeside(w, e.cause):
		return s.describeRestart(scopeWorld, fault)
	}
	return s.describeRestart(scopeJob, fault)
}

// jobGoesOnBeside reports whether w is a task, or another world of its job is still in the attempt
// that it had when w met a cause.
func (s *State) jobGoesOnBeside(w *world, cause *musterv1.Cause) bool {
	own, _ := s.roleOf(w.rec)
	if own == nil {
		return false
	}
	if own.job.isArray() {
		return true
	}
	for _, other := range own.job.worlds() {
		hasRestartedSince := other.rec.AttemptNumber > cause.GetNumber()
		if other == w || hasRestartedSince {
			continue
		}
		if other.rec.Stop != 0 || s.mayRunAny(other, 0, Size(other.rec.Spec)) {
			return true
		}
	}
	return false
}
