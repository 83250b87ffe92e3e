package fsm

import (
	"bytes"
	"cmp"

	musterv1 "muster/proto/muster/v1"
)

// A restore does not undo the end of a job. The state that it replaces is the witness: what has
// ended there ends in the restored state too, in the entry of the restore.
//
//	the witness has                              the restored state
//	the ended world, or its record in history    ends the world, with that status and exit code
//	the world, which is being stopped for good   stops the world, too
//	the ended or ending job, or its record       ends the job and all its worlds
//	the outcome of a task                        gives the task that outcome
//	the outcome of a replica                     the same, but a failure only with the replica's world
//	completed ranks of a world that lives on     completes those runs
//
// These are ordinary ends, so dependent jobs learn of them. A world without a program is restored
// as it was, since the cluster starts nothing for it. rules_log_restore_holds.go has the rules for
// the jobs that are left.
//
// For example, a backup has an array of 10 tasks, of which 0 and 1 run. By the restore, tasks 0 to
// 5 have ended. They keep their outcomes, and only tasks 6 to 9 can run.
//
// Scripts in testdata: restore_ends.txt and restore_jobs.txt.

// witness is the state that a restore has replaced. It is only read.
type witness struct {
	*State
	isSameCluster bool
	endedWorlds   map[uint64]*musterv1.WorldRecord // by generation
}

// asWitness returns s as a witness for a file. The result outlasts replaceByFile.
func (s *State) asWitness(file *State) witness {
	replaced := *s
	seen := witness{&replaced, s.core.ClusterId == file.core.ClusterId, map[uint64]*musterv1.WorldRecord{}}
	for _, rec := range s.ended {
		seen.endedWorlds[rec.Generation] = rec
	}
	return seen
}

// isSameLife reports whether a record, which may be nil, is one of w. Generations alone repeat
// between clusters.
func (w *world) isSameLife(rec *musterv1.WorldRecord) bool {
	return rec != nil && rec.World == w.rec.World && rec.Created == w.rec.Created
}

// livingWorld returns the witness's version of a restored world; nil unless that lives.
func (seen witness) livingWorld(w *world) *world {
	if now := seen.byGeneration[w.rec.Generation]; now != nil && w.isSameLife(now.rec) {
		return now
	}
	return nil
}

// sameJob returns the witness's version of a restored job, living or ended; nil if it has none.
func (seen witness) sameJob(j *job) *job {
	now := seen.jobs.byGeneration[j.rec.Generation]
	if now == nil || now.name() != j.name() || len(now.roles) != len(j.roles) || now.isArray() != j.isArray() {
		return nil
	}
	if !seen.isSameCluster && now.totals().SubmittedUnixMs != j.totals().SubmittedUnixMs {
		return nil
	}
	return now
}

// knownEnd is how a restored world or job has ended since the backup.
type knownEnd struct {
	condition *musterv1.Condition
	cause     *musterv1.Cause // may be nil
	// failedWorld is the world of a job in which the cause has arisen, if the witness knows it.
	failedWorld string
	// rec and outcomes are those of the ended world, if the witness still has them.
	rec      *musterv1.WorldRecord
	outcomes []*musterv1.EndedRanks
}

// endWithCode returns an end of which only the condition and the exit code are known.
func (s *State) endWithCode(condition *musterv1.Condition, code uint32) *knownEnd {
	end := &knownEnd{condition: condition}
	if condition.Status == musterv1.Status_STATUS_FAILED {
		end.cause = s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, condition.Reason)
		end.cause.Exit = &musterv1.Exit{Code: code}
	}
	return end
}

// endInHistory returns the end of a restored job or world that the witness has forgotten, or nil.
func (seen witness) endInHistory(h jobHead, totals *musterv1.Totals) *knownEnd {
	past := seen.history.byGeneration[h.generation]
	if past == nil || past.name != h.name {
		return nil
	}
	summary := past.summary()
	if !seen.isSameCluster && summary.SubmittedUnixMs != totals.GetSubmittedUnixMs() {
		return nil
	}
	return seen.endWithCode(past.condition(), summary.ExitCode)
}

// endOfWorld returns the end of a restored world, or nil if the witness has no record of one.
func (seen witness) endOfWorld(w *world) *knownEnd {
	if rec := seen.endedWorlds[w.rec.Generation]; w.isSameLife(rec) {
		return &knownEnd{condition: rec.Condition, cause: rec.FirstCause, rec: rec, outcomes: seen.outcomes.worlds[rec.Generation].parts}
	}
	return seen.endInHistory(headOfWorld(w.rec), w.rec.Totals)
}

// endOfJob returns the end that a restored job has had, or that is decided; nil if there is none.
func (seen witness) endOfJob(j *job) *knownEnd {
	switch now := seen.sameJob(j); {
	case now == nil:
		return seen.endInHistory(j.head(), j.rec.Totals)
	case now.isEnding():
		return &knownEnd{condition: cmp.Or(now.rec.End, now.rec.Condition), cause: now.rec.FirstCause, failedWorld: now.rec.FailedWorld}
	}
	return nil
}

// endOfPart returns the end of a restored replica or task, or nil. now is its job in the witness,
// and may be nil. The part may have ended in a later world, so its outcome decides.
func (seen witness) endOfPart(r *role, position uint32, w *world, now *job) *knownEnd {
	end := seen.endOfWorld(w)
	var o outcome
	if now != nil {
		o = now.roles[r.index].outcomeAt(position)
	}
	const reason = "it has ended since the backup"
	switch {
	case o.kind == noOutcome && r.job.isEnding():
		return end
	case o.kind == noOutcome:
		return nil // its job has restarted or retried it
	case end != nil && end.rec != nil && now.outcomeOf(end.rec) == o:
		return end
	case o.kind == outcomeCompleted:
		return seen.endWithCode(&musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: reason}, 0)
	case o.kind == outcomeStopped:
		return seen.endWithCode(stoppedCondition(reason), 0)
	}
	return seen.endWithCode(failed(reason), uint32(o.code))
}

// keepEnds applies the table at the top of this file, and returns the number of jobs that end. The
// worlds and jobs end when they are settled.
func (s *State) keepEnds(seen witness) (jobs uint32) {
	// All jobs come first. Otherwise a dependency might decide the end of a job in another way.
	for _, j := range s.jobs.byName.Values() {
		if end := seen.endOfJob(j); end != nil && !j.hasEnded() {
			s.keepEndOfJob(j, end)
			jobs++
		}
	}
	for _, j := range s.jobs.byName.Values() {
		if !j.hasEnded() {
			s.keepEndsOfParts(j, seen)
		}
	}
	for _, w := range s.worldsFrom("") {
		if w.rec.Spec.GetExec() == nil {
			continue
		}
		if w.rec.Replica == nil {
			w.knownEnd = seen.endOfWorld(w)
		}
		now := seen.livingWorld(w)
		switch {
		case w.knownEnd != nil:
			s.touch(w)
		case now != nil:
			s.keepCompletedRanks(w, now, seen)
			s.keepStop(w, now)
		}
		if w.rec.Replica == nil && (w.knownEnd != nil || now.isBeingStoppedForGood()) {
			jobs++
		}
	}
	return jobs
}

// keepEndOfJob decides that j ends as it has done before.
func (s *State) keepEndOfJob(j *job, end *knownEnd) {
	c := end.condition
	// Omits SinceNs, SinceUnixMs, WasLive: an end that is only decided has no time.
	decided := &musterv1.Condition{Status: c.Status, Reason: c.Reason, Detail: c.Detail}
	s.endJobLater(j, decided)
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.End, rec.FirstCause, rec.FailedWorld = decided, end.cause, end.failedWorld
	})
	s.touchJob(j)
}

// keepEndsOfParts ends the replicas or tasks of j that have ended, and all if j is ending.
func (s *State) keepEndsOfParts(j *job, seen witness) {
	now := seen.sameJob(j)
	var others []*world
	for _, r := range j.roles {
		if now != nil {
			s.keepOutcomesOfRole(r, now.roles[r.index])
		}
		for _, position := range r.worlds.Keys() {
			w, _ := r.worlds.Get(position)
			w.knownEnd = seen.endOfPart(r, position, w, now)
			if w.knownEnd == nil && w.rec.End == nil {
				others = append(others, w)
			}
		}
	}
	if j.isEnding() {
		s.stopReplicas(others, 0, "job "+j.name()+" has ended since the backup")
	}
	for name := range sorted(s.jobs.dependents[j.rec.Generation]) {
		if p, isPart := s.partWithName(name); isPart && j.isArray() {
			s.resolvePart(p) // as putOutcome does
		}
	}
}

// keepOutcomesOfRole copies the outcomes of the parts that have no world in r. A job of roles that
// goes on gets only the completions, since it can react to a loss only at the end of a world.
func (s *State) keepOutcomesOfRole(r, now *role) {
	takesAll := r.job.isArray() || r.job.isEnding()
	for _, block := range now.outcomeBlocks.Values() {
		_, old := r.outcomeBlockAt(block.First)
		outcomes := make([]byte, max(len(old), len(block.Outcomes)))
		copy(outcomes, old)
		for i := 0; i < len(block.Outcomes); i += outcomeBytes {
			part, kind := jobPart{r, block.First + uint32(i/outcomeBytes)}, block.Outcomes[i]
			isTaken := kind == outcomeCompleted || (takesAll && kind != noOutcome)
			if isTaken && part.exists() && !part.hasWorld() {
				copy(outcomes[i:i+outcomeBytes], block.Outcomes[i:])
			}
		}
		if !bytes.Equal(outcomes, old) {
			s.putOutcomeBlock(r, block.First, outcomes)
			s.touchJob(r.job)
		}
	}
}

// keepCompletedRanks completes the runs of w that have completed in now. Their hosts have forgotten
// them, so they would count as failures, and bring down the ranks that still run.
func (s *State) keepCompletedRanks(w, now *world, seen witness) {
	if now.completed <= w.completed || w.rec.Stop != 0 {
		return
	}
	for _, slotNow := range now.members.from(0) {
		done := seen.recs.at(slotNow)
		slot, rec := s.lookup(done.seat())
		isOpen := rec.isHosted() && rec.mayRun() && rec.order == done.order
		if isOpen && done.health == musterv1.Health_HEALTH_COMPLETED {
			s.rankEnded(w, slot, rec, cmp.Or(done.extras().exit, &musterv1.Exit{}))
		}
	}
}

// isBeingStoppedForGood reports whether w, which may be nil, will end as Stopped and not run again.
// A job of roles may replace its worlds.
func (w *world) isBeingStoppedForGood() bool {
	if w == nil || w.rec.End.GetStatus() != musterv1.Status_STATUS_STOPPED {
		return false
	}
	return w.rec.Replica == nil || w.rec.Replica.IsTask
}

// keepStop stops w if its programs have got their stop signals since the backup.
func (s *State) keepStop(w, now *world) {
	if now.isBeingStoppedForGood() && w.rec.End == nil {
		s.stopReplicas([]*world{w}, 0, now.rec.End.Reason)
	}
}

// endAsKnown ends w, which has a known end, without waiting for its hosts. They have ended its runs
// already, or get a verdict when they return.
func (s *State) endAsKnown(w *world) {
	for _, slot := range w.members.from(0) {
		s.targetDone(w, s.recs.at(slot).ref(), "has ended since the backup")
	}
	s.endWorld(w, w.knownEnd.condition.Status, w.knownEnd.condition.Reason)
}

// describeIn stores the facts of an end, which may be nil, in the final record of its world.
func (end *knownEnd) describeIn(rec *musterv1.WorldRecord) {
	if end == nil {
		return
	}
	rec.FirstCause = end.cause
	rec.Condition.Detail = end.condition.Detail
	rec.Condition.SinceUnixMs = cmp.Or(end.condition.SinceUnixMs, rec.Condition.SinceUnixMs)
	if known := end.rec; known != nil {
		rec.Attempt, rec.RanNs, rec.Totals = known.Attempt, known.RanNs, known.Totals
		rec.EndAsked, rec.StoppedBy = known.EndAsked, known.StoppedBy
	}
}

// keepTotalsOfJobs gives the jobs that a restore has ended the times and totals of their real ends.
func (s *State) keepTotalsOfJobs(seen witness) {
	for _, j := range s.jobs.ended {
		if now := seen.sameJob(j); now != nil && now.hasEnded() && j.rec.Ended >= s.core.Epoch {
			s.updateJob(j, func(rec *musterv1.JobRecord) {
				rec.Totals, rec.Restarts = now.rec.Totals, now.rec.Restarts
				rec.Condition.SinceUnixMs = now.rec.Condition.SinceUnixMs
			})
		}
	}
}
