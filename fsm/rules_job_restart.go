package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A job restarts by replacing its worlds, so each role keeps what a world keeps between attempts.
// The rules are those of worlds: asWorld presents a role to judge, nextPause and countRestart.

// The pauses of a role that names none. They equal the default of --backoff.
const firstJobPause, maxJobPause = second, 300 * second

// maxCountedOfJob bounds the restarts that all roles of a job list, so that its record fits a file.
const maxCountedOfJob = 4 * maxCounted

// sharesRules reports whether the roles of j restart and take the blame as the ranks of a world do.
func (j *job) sharesRules() bool { return j.follows(jobsRestartLikeWorlds) && !j.isArray() }

// sharingRole returns the role of a world if its job shares the rules of worlds; else nil.
func (s *State) sharingRole(rec *musterv1.WorldRecord) *role {
	if r, _ := s.roleOf(rec); r != nil && r.job.sharesRules() {
		return r
	}
	return nil
}

func (r *role) restartsJob() bool { return r.spec().JobRestarts > 0 || r.spec().JobRestart != nil }

// asksForRestarts reports whether any role of j restarts it.
func (j *job) asksForRestarts() bool { return slices.ContainsFunc(j.roles, (*role).restartsJob) }

// outlivesHosts reports whether j may restart after the fault of a host, even if no role asks for
// restarts of the job. Its worlds would have outlived that fault, had it been known in time.
func (j *job) outlivesHosts() bool {
	return j.follows(jobsOutliveHosts) && !slices.ContainsFunc(j.roles, (*role).preventsRestart)
}

// preventsRestart reports whether a restart of the job would defy the spec of r, or a caller that
// has stopped its replicas.
func (r *role) preventsRestart() bool {
	if !r.progress().Started || r.isComplete() {
		return false
	}
	runsOnce := r.spec().World.Restart == nil && !r.restartsJob()
	wasStopped := r.size < r.least()+r.tally.stopped
	return runsOnce || wasStopped
}

// isRestarted reports whether a world runs again after a failure, by itself or with its job.
func (s *State) isRestarted(rec *musterv1.WorldRecord) bool {
	r := s.sharingRole(rec)
	return rec.Spec.GetRestart() != nil || r != nil && r.restartsJob()
}

// canSpare reports whether the job goes on if n more replicas fail for good.
func (r *role) canSpare(n uint32) bool { return r.size >= r.least()+r.tally.lost()+n }

// jobPolicy returns the policy by which a role restarts its job; nil if it does not.
func (r *role) jobPolicy() *musterv1.RestartPolicy {
	if !r.restartsJob() {
		return nil
	}
	spec := r.spec()
	p := proto.CloneOf(cmp.Or(spec.JobRestart, spec.World.Restart, &musterv1.RestartPolicy{PauseNs: firstJobPause, MaxPauseNs: maxJobPause}))
	p.MaxRestarts = spec.JobRestarts
	return p
}

// asWorld returns a role as a world that restarts all ranks by a policy, which may be nil.
func (r *role) asWorld(policy *musterv1.RestartPolicy, cause *musterv1.Cause) *world {
	if policy = proto.CloneOf(policy); policy != nil {
		policy.Ranks = musterv1.RestartPolicy_RANKS_ALL
	}
	past := r.progress().Past
	rec := &musterv1.WorldRecord{
		Spec: &musterv1.WorldSpec{Restart: policy}, FirstCause: cause, Step: past.GetStep(),
		EarlierStep: past.GetEarlierStep(), Restarts: past.GetRestarts(), Counted: past.GetCounted(), PauseNs: past.GetPauseNs(),
	}
	for _, w := range r.worlds.Values() {
		rec.Step = max(rec.Step, w.rec.Step, w.rec.EarlierStep)
	}
	return &world{rec: rec}
}

// keepPast adds a world that has ended to the past of its role, if the job can restart.
func (s *State) keepPast(r *role, w *musterv1.WorldRecord) {
	mayOutliveHost := r.job.follows(jobsOutliveHosts) && r.spec().World.Restart != nil
	mayRestart := mayOutliveHost || r.job.asksForRestarts()
	if !r.job.sharesRules() || !mayRestart {
		return
	}
	past := cmp.Or(proto.CloneOf(r.progress().Past), &musterv1.JobRecord_Past{})
	past.Attempt, past.Step = max(past.Attempt, w.Attempt), max(past.Step, w.Step, w.EarlierStep)
	if w.Requeues < r.job.rec.Requeues { // its time was about to begin afresh
		past.TimeLimitNs = w.Spec.TimeLimitNs
	} else if w.RanNs >= past.RanNs {
		past.RanNs, past.TimeLimitNs, past.Warned = w.RanNs, w.Spec.TimeLimitNs, w.Warned
	}
	if !proto.Equal(past, r.progress().Past) {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.Roles[r.index].Past = past })
	}
}

// judgeLoss ends or restarts a job whose role has too few replicas since a world has failed.
func (s *State) judgeLoss(lost *role, w *musterv1.WorldRecord, reason string) {
	loss := trouble{lost, w, lost.job.rec.FirstCause}
	t, policy := s.firstTrouble(loss)
	if t.world != w {
		reason = t.String()
		s.clearHost(w, loss.cause)
	}
	s.judgeTrouble(t, loss, policy, reason)
}

// judgeTrouble ends or restarts a job by a policy, which may be nil. t has led to the loss.
func (s *State) judgeTrouble(t, loss trouble, policy *musterv1.RestartPolicy, reason string) {
	j, lost, w := t.role.job, loss.role, loss.world
	named := proto.CloneOf(t.cause)
	named.Text = reason
	all := t.role.asWorld(policy, named)
	all.rec.Attempt, all.rec.AttemptSinceNs, all.rec.PausedUntilNs = t.world.Attempt, t.world.AttemptSinceNs, w.PausedUntilNs
	all.rec.EarlierCauses, all.rec.Refusals = t.world.EarlierCauses, t.world.Refusals
	spec := t.world.Spec
	all.rec.Spec.Shape, all.rec.Spec.ProcsPerHost, all.rec.Spec.ReservedOnly = spec.Shape, spec.ProcsPerHost, spec.ReservedOnly
	end := s.judge(all)
	if forbidsRestart(w) && t.cause.Fault != musterv1.Cause_FAULT_HOST || policy == nil || forbidsRestart(t.world) {
		end = failed(reason)
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.FirstCause, rec.FailedWorld = t.cause, t.world.World })
	episode := &musterv1.JobRecord_Episode{
		Role: uint32(t.role.index), PauseNs: s.nextPause(all), Refusals: t.world.Refusals, SurvivesHost: policy != nil || lost.restartsJob(),
	}
	if end == nil {
		s.restartJob(j, reason)
	} else {
		for _, other := range j.worlds() {
			if other.rec.End == nil { // without an outcome it can run again, if blameJobOnHost saves the job
				s.updateWorld(other, func(rec *musterv1.WorldRecord) { rec.Dismissed = true })
			}
		}
		s.stopJob(j, end, 0)
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Episode = episode })
}

// restartJob stops the worlds of j. Its roles start again when all have ended.
func (s *State) restartJob(j *job, reason string) {
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.End, rec.Restarts = nil, rec.Restarts+1 })
	s.setJobCondition(j, musterv1.Status_STATUS_RESTARTING, reason)
	s.dismiss(j.worlds(), fmt.Sprintf("job %s restarts: %s", j.name(), reason))
}

// countJobRestart counts a restart whose worlds have all ended, so that its cause is final.
func (s *State) countJobRestart(j *job) {
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		for i, r := range j.roles {
			past, cause := rec.Roles[i].Past, &musterv1.Cause{Fault: musterv1.Cause_FAULT_PEER}
			if past == nil {
				continue
			}
			if i == int(rec.Episode.Role) && rec.FirstCause.Fault == musterv1.Cause_FAULT_UNSPECIFIED {
				cause, past.PauseNs = rec.FirstCause, rec.Episode.PauseNs
			}
			past.Restarts, past.Counted = s.countRestart(r.asWorld(cmp.Or(r.jobPolicy(), r.spec().World.Restart), cause))
			past.Counted = past.Counted[max(0, len(past.Counted)-maxCountedOfJob/len(j.roles)):]
			past.Step, past.EarlierStep = 0, max(past.EarlierStep, past.Step)
		}
		cause := proto.CloneOf(rec.FirstCause)
		if cause.Exit != nil {
			cause.Exit.LastLines = "" // the record has no room for them
		}
		kept := rec.Failures[max(0, len(rec.Failures)-maxEarlierCauses+1):]
		rec.Failures = append(kept, &musterv1.JobRecord_Failure{World: rec.FailedWorld, Cause: cause})
	})
}

// inherit lets a new world go on where the worlds of its role were before the job restarted.
func (s *State) inherit(r *role, w *world) {
	j, past := r.job.rec, r.progress().Past
	if past == nil || j.Restarts == 0 {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if rec.Attempt = past.Attempt + 1; j.Episode == nil { // the role has grown
			return
		}
		rec.RanNs, rec.Warned = past.RanNs, past.Warned
		if rec.Spec.TimeLimitNs = past.TimeLimitNs; past.TimeLimitNs <= rec.Spec.Warn.GetBeforeNs() {
			rec.Spec.Warn = nil
		}
		if past.TimeLimitNs == 0 {
			rec.Spec.RequeueAtLimit = 0
		}
		for _, f := range j.Failures {
			if f.World == rec.World {
				keepCause(rec, f.Cause)
			}
		}
		if rec.World == j.FailedWorld {
			rec.Refusals = j.Episode.Refusals
		}
		if j.Episode.PauseNs > 0 {
			rec.PausedUntilNs = s.core.ClockNs + j.Episode.PauseNs
		}
	})
	s.armTimeLimit(w)
	if w.rec.PausedUntilNs != 0 {
		s.beginPause(w)
	}
}

// closeEpisode makes the first cause of j final.
func (s *State) closeEpisode(j *job) {
	if j.rec.Episode != nil {
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Episode = nil })
	}
}
