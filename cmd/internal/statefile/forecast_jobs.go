package statefile

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// This file forecasts which jobs stay ended, and which arrays and jobs of roles are held. The
// receiver of each method is the state of the cluster, and file is the saved state.

// pastJob is a record of the history.
type pastJob struct {
	name        string
	status      musterv1.Status
	submittedMs int64
}

func (s *Summary) addPast(rec *musterv1.PastJob) {
	v := &musterv1.JobSummary{}
	if proto.Unmarshal(rec.Summary, v) == nil { // the check of the file reports a failure
		s.past[v.Generation] = pastJob{v.Job, v.Status, v.SubmittedUnixMs}
	}
}

func staysEnded(status string) string { return "it has ended since the backup, and stays " + status }

// isSameSubmission reports whether equal names and generations in s and file mean the same job.
func (s *Summary) isSameSubmission(file *Summary, submittedMs int64, saved *musterv1.Totals) bool {
	return s.Header.ClusterId == file.Header.ClusterId || submittedMs == saved.GetSubmittedUnixMs()
}

// endInHistory returns the final status of a saved job or world that s has forgotten, or "".
func (s *Summary) endInHistory(name string, generation uint64, saved *musterv1.Totals, file *Summary) string {
	if past := s.past[generation]; past.name == name && s.isSameSubmission(file, past.submittedMs, saved) {
		return fsm.StatusName(past.status)
	}
	return ""
}

// sameJob returns the job of s that a saved job has become, or nil.
func (s *Summary) sameJob(saved *Job, file *Summary) *Job {
	now := s.Jobs[saved.Spec.Job]
	if now == nil || now.Generation != saved.Generation || !s.isSameSubmission(file, now.Totals.GetSubmittedUnixMs(), saved.Totals) {
		return nil
	}
	return now
}

// endOfJob returns the status with which a saved job has ended or is ending, or "".
func (s *Summary) endOfJob(saved *Job, file *Summary) string {
	switch now := s.sameJob(saved, file); {
	case now == nil:
		return s.endInHistory(saved.Spec.Job, saved.Generation, saved.Totals, file)
	case now.Ended != 0 || now.End != nil:
		return fsm.StatusName(cmp.Or(now.End, now.Condition).Status)
	}
	return ""
}

// endOf returns the status with which a saved world stays ended, or "". current may be nil.
func (s *Summary) endOf(saved, current *World, file *Summary) string {
	isStopped := current != nil && current.End.GetStatus() == musterv1.Status_STATUS_STOPPED
	status := ""
	switch {
	case saved.Spec.GetExec() == nil:
		return ""
	case current != nil && current.Ended != 0:
		status = current.Status()
	case isStopped && (saved.Replica == nil || saved.Replica.IsTask):
		return fsm.StatusName(current.End.Status)
	}
	if saved.Replica == nil {
		return cmp.Or(status, s.endInHistory(saved.World, saved.Generation, saved.Totals, file))
	}
	job := file.Jobs[saved.Replica.Job]
	if now := s.sameJob(job, file); now != nil {
		if outcome := fsm.OutcomeOfReplica(now.Spec, now.blocks, saved.Replica); outcome != 0 {
			return fsm.StatusName(outcome)
		}
	}
	if s.endOfJob(job, file) != "" {
		return cmp.Or(status, fsm.StatusName(musterv1.Status_STATUS_STOPPED))
	}
	return ""
}

// effectOnJob returns what a restore does to the parts of a saved job that have no world. It is the
// zero value if they simply wait on.
func (s *Summary) effectOnJob(saved *Job, file *Summary) Effect {
	e := Effect{World: saved.Spec.Job, Generation: saved.Generation, Saved: saved.Status()}
	now := s.sameJob(saved, file)
	if now != nil {
		e.Now = now.Status()
	}
	end := s.endOfJob(saved, file)
	switch {
	case saved.Ended != 0 || saved.End != nil:
		return Effect{}
	case end != "":
		e.Outcome, e.Detail = OutcomeStaysEnded, staysEnded(end)
	case s.mayHaveRunMore(saved, now, file):
		e.Outcome, e.Detail = OutcomeHeld, "parts of it may have run after the backup; what has not started "+untilReleased
	}
	return e
}

// mayHaveRunMore reports whether a saved job would create worlds that may have run. now may be nil.
func (s *Summary) mayHaveRunMore(saved, now *Job, file *Summary) bool {
	savedWorlds := file.worldsOf[saved.Generation]
	isArray := saved.Spec.Array != nil
	if isArray && fsm.TasksOf(saved.Spec.Array) == fsm.CountOutcomes(saved.blocks)+uint32(len(savedWorlds)) {
		return false
	}
	if now == nil {
		return isArray || len(savedWorlds) == 0 || saved.Condition.Status == musterv1.Status_STATUS_RESTARTING
	}
	hasStartedSince := func(w *World) bool {
		old := file.Worlds[w.World]
		isNew := old == nil || old.life() != w.life()
		return isNew && (w.ChargedNs != 0 || w.Deferral.GetHold() != nil)
	}
	hasNewHold := saved.Deferral.GetHold() == nil && now.Deferral.GetHold() != nil
	return hasNewHold || now.Restarts != saved.Restarts || slices.ContainsFunc(s.worldsOf[now.Generation], hasStartedSince)
}
