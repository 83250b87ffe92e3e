package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A restore starts no program that may have run since the backup: a second run could overwrite the
// results of the first. It holds such a job instead (Hold.by_restore), until a caller releases it.
//
// The first row that applies decides about a world with a program that has not ended
// (rules_log_restore_ends.go). The witness is the state that the restore has replaced.
//
//	the world                                          after the restore
//	is in the witness, with the same attempt and runs  It goes on, or keeps its place in the queue.
//	is in the witness, with none of the same runs      It is held, and gives up its hosts.
//	waits to start a rank, or restarts                 It is held.
//	otherwise                                          It is unconfirmed.
//
// An unconfirmed world runs on, but orders no rank to start. It is confirmed once its hosts have
// listed their runs, and its policy applies as usual from then on. If it needs a start before that,
// it is held. So a new cluster, which has no witness, holds only the jobs that no longer run.
//
// Unlike other holds, this one also prevents a restart on the hosts that the world has
// (WorldRecord.after_restore). The world gives them up, unless independent ranks still run there. A
// world that had a hold keeps that one, so the release of all restored jobs leaves it alone.
//
// A job is held if it would create worlds that may have run: for further tasks, for later roles, or
// after its dependencies. The running tasks of a held array go on. A job of roles is also held with
// any of its worlds, since they wait together.
//
// For example, a new cluster restores a backup in which a and b run with restart policies, and c
// waits. c is held at once. The host then lists only the run of a. That confirms a, and holds b.
//
// Scripts in testdata: restore_holds.txt, restore_ranks.txt and restore_jobs.txt.

const (
	unconfirmed      = musterv1.WorldRecord_AFTER_RESTORE_UNCONFIRMED
	heldAfterRestore = musterv1.WorldRecord_AFTER_RESTORE_HELD
)

// reviewRestoredJobs keeps the restored jobs from running again, and counts those that stay ended.
// It must precede all rules that can order a start.
func (s *State) reviewRestoredJobs(seen witness, answer *musterv1.RestoreStateResponse) {
	if !s.follows(RestoresHoldJobs) {
		return
	}
	answer.Worlds, answer.Procs = s.countWorldsAndProcs()
	answer.Ended = s.keepEnds(seen)
	for _, j := range s.jobs.byName.Values() {
		if !j.hasEnded() && seen.mayHaveRunMore(j) {
			s.holdRestoredJob(j)
		}
	}
	for _, w := range s.worldsFrom("") {
		if w.rec.Spec.GetExec() != nil && w.knownEnd == nil {
			s.reviewRestoredWorld(w, seen)
		}
	}
}

// settleRestoredJobs carries out what reviewRestoredJobs has decided, and counts the held jobs.
func (s *State) settleRestoredJobs(seen witness, answer *musterv1.RestoreStateResponse) {
	s.settle()
	s.keepTotalsOfJobs(seen)
	s.entry.occasions = nil // the owners have had their mail about these ends
	held, awaited := s.restoredJobs(func(*musterv1.WorldRecord) bool { return true })
	answer.Held, answer.Unconfirmed = uint32(len(held)), awaited
}

// reviewRestoredWorld applies the table at the top of this file. The third row follows from the
// fourth when w is settled.
func (s *State) reviewRestoredWorld(w *world, seen witness) {
	now := seen.livingWorld(w)
	if now == nil {
		s.markUnconfirmed(w)
		return
	}
	same, different := s.compareRuns(w, now, seen)
	isSameAttempt := now.rec.AttemptNumber == w.rec.AttemptNumber && now.rec.Stop == w.rec.Stop
	switch {
	case isSameAttempt && different == 0 && now.rec.AfterRestore == 0 && !hasNewHold(w.rec.Deferral, now.rec.Deferral):
	case same == 0 && w.rec.Stop == 0 && s.mayRunAny(w, 0, Size(w.rec.Spec)):
		// Without this, a world that has been preempted would fail for lack of a restart policy.
		s.holdRestoredWorld(w)
		s.yieldHosts(w, s.ranksToYield(w), "its runs in the backup have ended")
	default:
		s.markUnconfirmed(w)
	}
}

// hasNewHold reports whether a job has been held since the backup. The deferrals may be nil.
func hasNewHold(saved, now *musterv1.Deferral) bool {
	return saved.GetHold() == nil && now.GetHold() != nil
}

// compareRuns counts the ranks that have the same open run in w and now, and those that have
// started or ended a run in between.
func (s *State) compareRuns(w, now *world, seen witness) (same, different int) {
	for _, slot := range now.members.from(0) {
		current := seen.recs.at(slot)
		_, saved := s.lookup(current.seat())
		isOpen := saved.isHosted() && saved.mayRun()
		switch {
		case current.order != saved.spawnedBy() || current.mayRun() != isOpen:
			different++
		case isOpen:
			same++
		}
	}
	return same, different + max(w.members.len()-now.members.len(), 0)
}

// mayHaveRunMore reports whether a restored job would create a world that may have run already.
func (seen witness) mayHaveRunMore(j *job) bool {
	if j.isEnding() && j.rec.Episode == nil { // an episode can still turn into a restart
		return false
	}
	if j.isArray() {
		if _, hasUnbornTask := j.roles[0].nextWaiting(); !hasUnbornTask {
			return false
		}
	}
	now := seen.sameJob(j)
	if now == nil { // A later role cannot have started while the worlds of the backup still run.
		return j.isArray() || !j.hasWorlds() || j.isRestarting() || j.isEnding()
	}
	if now.rec.Restarts != j.rec.Restarts || hasNewHold(j.rec.Deferral, now.rec.Deferral) {
		return true
	}
	for i, r := range now.roles {
		if r.tally.failedOrStopped() > j.roles[i].tally.failedOrStopped()+j.roles[i].countKnownEnds() {
			return true
		}
		for _, position := range r.worlds.Keys() {
			w, _ := r.worlds.Get(position)
			saved, isSaved := j.roles[i].worlds.Get(position)
			isNew := !isSaved || !saved.isSameLife(w.rec)
			if isNew && (w.hasHadHosts() || w.rec.Deferral.GetHold() != nil) {
				return true
			}
		}
	}
	return false
}

// countKnownEnds counts the worlds of r that are about to end as Failed or Stopped by a restore.
func (r *role) countKnownEnds() (n uint32) {
	for _, w := range r.worlds.Values() {
		if w.knownEnd != nil && w.knownEnd.condition.Status != musterv1.Status_STATUS_COMPLETED {
			n++
		}
	}
	return n
}

// markUnconfirmed lets settleAfterRestore decide about w, unless w is held already.
func (s *State) markUnconfirmed(w *world) {
	if w.rec.AfterRestore == 0 {
		s.setAfterRestore(w, unconfirmed)
	}
	s.touch(w)
}

func (s *State) setAfterRestore(w *world, to musterv1.WorldRecord_AfterRestore) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.AfterRestore = to })
}

// addRestoreHold is the change of a deferral by a restore.
func addRestoreHold(d *musterv1.Deferral) {
	if d.Hold == nil {
		d.Hold = &musterv1.Hold{Kind: musterv1.Hold_KIND_USER, ByRestore: true}
	}
}

func isHeldByRestore(d *musterv1.Deferral) bool { return d.GetHold().GetByRestore() }

// holdRestoredWorld holds w, and its job if that has roles.
func (s *State) holdRestoredWorld(w *world) {
	s.setAfterRestore(w, heldAfterRestore)
	changed := s.changeDeferral(w, addRestoreHold)
	if r, _ := s.roleOf(w.rec); r != nil && !r.job.isArray() {
		s.holdRestoredJob(r.job)
	} else if changed {
		s.emitWorld(w, musterv1.Event_KIND_DEFERRAL, "it "+describeHold(w.rec.Deferral.Hold))
	}
}

// holdRestoredJob holds the future worlds of j. The present worlds of a job of roles follow in
// spreadRestoreHold, since a world that is being settled must not touch others.
func (s *State) holdRestoredJob(j *job) {
	changed := s.changeDeferralOfJob(j, addRestoreHold)
	if changed {
		s.emitJob(j, 0, describeHold(j.rec.Deferral.Hold))
	}
}

// spreadRestoreHold gives the worlds of a job of roles the hold that the job has from a restore.
func (s *State) spreadRestoreHold(j *job) {
	if !isHeldByRestore(j.rec.Deferral) {
		return
	}
	for _, w := range j.worlds() {
		s.changeDeferral(w, addRestoreHold)
	}
}

// settleAfterRestore confirms or holds an unconfirmed world, and takes the hosts that a held world
// cannot use. It runs after the rules that begin an episode, and before the next attempt.
func (s *State) settleAfterRestore(w *world) {
	if w.rec.AfterRestore == unconfirmed {
		r, _ := s.roleOf(w.rec)
		mayBeReplaced := r != nil && !r.job.isArray() && !r.job.isEnding()
		switch {
		case w.rec.End != nil && !mayBeReplaced: // A corrected cause may still restart it.
		case w.rec.Stop != 0 || s.awaitsOrders(w):
			s.holdRestoredWorld(w)
		case s.haveHostsListedRuns(w):
			s.setAfterRestore(w, 0)
		}
	}
	if w.rec.AfterRestore == heldAfterRestore && w.rec.Stop == 0 && w.places.Len() > 0 && s.awaitsOrders(w) {
		othersGoOn := s.areIndependent(w.rec) && s.mayRunAny(w, 0, Size(w.rec.Spec))
		if !othersGoOn {
			s.giveUpHosts(w)
		}
	}
}

// awaitsOrders reports whether a rank of w has yet to get a host or the order to start.
func (s *State) awaitsOrders(w *world) bool {
	if w.isLive() {
		return false
	}
	for _, slot := range w.members.from(0) {
		if rec := s.recs.at(slot); rec.assigned() == musterv1.Assignment_STATE_ASSIGNED && rec.order == 0 {
			return true
		}
	}
	return len(s.vacantPlaces(w)) > 0
}

// haveHostsListedRuns reports whether all hosts of w have sent a hello since the last restore.
func (s *State) haveHostsListedRuns(w *world) bool {
	all := true
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		agent := s.hostRecord(s.hostAt(p.Host))
		all = agent.greeted && agent.incarnation > s.core.RestoreEpoch
		return all
	})
	return all
}

// reviewRestoredRuns applies the first hello of a host to its unconfirmed worlds. An order that was
// pending in the backup must not be sent again if the host lacks its run, which may be over.
func (s *State) reviewRestoredRuns(hello *musterv1.HelloMember) {
	isForgotten := func(r *record) bool {
		_, isPending := pendingSpawn(r, 0)
		return isPending && !slices.Contains(hello.Held, r.order)
	}
	for _, p := range slices.Clone(s.hostAt(hello.Proc.GetRank()).places) {
		switch w := s.worlds[p.World]; {
		case w.rec.AfterRestore == 0 || w.rec.Stop != 0:
		case s.anyRankOfPlace(w, p.Place, isForgotten):
			s.holdRestoredWorld(w)
			s.yieldHosts(w, s.ranksToYield(w), "it was starting at the time of the backup")
		case s.haveHostsListedRuns(w):
			s.touch(w)
		}
	}
}

// followUndoneStop lets w be held if one of its runs ends by a stop that a restore has undone. The
// job may have been cancelled, and its host has listed the run only because that was slow to end.
func (s *State) followUndoneStop(w *world, rec *record, exit *musterv1.Exit) {
	if s.follows(RestoresHoldJobs) && s.isUndoneStop(w, rec, exit) {
		s.markUnconfirmed(w)
	}
}

// endRestoreHold lets w start ranks again, if it has just lost the hold that kept it from that.
func (s *State) endRestoreHold(w *world) {
	if w.rec.AfterRestore != heldAfterRestore || w.rec.Deferral.GetHold() != nil {
		return
	}
	s.setAfterRestore(w, 0)
	if len(w.vacant) == 0 && isStarting(w.rec.Condition) { // it has kept its hosts
		s.updateWorld(w, s.renewStartTimeout)
		s.armTimer(TimerStart, w.rec)
		s.scheduleSpawns(w)
	}
}

// restoredJob is a job, or a world without one, that a restore has held in whole or in part.
type restoredJob struct {
	generation uint64
	job        *job // nil for a world
	worlds     []*world
}

// restoredJobs returns the jobs that a restore has held, in the order of their submission, and
// counts the others that are unconfirmed. isChosen selects jobs by their owner and team.
func (s *State) restoredJobs(isChosen func(*musterv1.WorldRecord) bool) (held []restoredJob, awaited uint32) {
	add := func(one restoredJob, ownership *musterv1.WorldRecord, d *musterv1.Deferral) {
		isHeld := func(w *world) bool { return isHeldByRestore(w.rec.Deferral) }
		isUnconfirmed := func(w *world) bool { return w.rec.AfterRestore == unconfirmed && w.rec.End == nil }
		switch {
		case !isChosen(ownership):
		case isHeldByRestore(d) || slices.ContainsFunc(one.worlds, isHeld):
			held = append(held, one)
		case slices.ContainsFunc(one.worlds, isUnconfirmed):
			awaited++
		}
	}
	for _, j := range s.jobs.byName.Values() {
		add(restoredJob{j.rec.Generation, j, j.worlds()}, j.asWorld(), j.rec.Deferral)
	}
	for _, w := range s.worldsFrom("") {
		if w.rec.Replica == nil {
			add(restoredJob{w.rec.Generation, nil, []*world{w}}, w.rec, nil)
		}
	}
	slices.SortFunc(held, func(a, b restoredJob) int { return cmp.Compare(a.generation, b.generation) })
	return held, awaited
}

// releaseRestored releases the jobs that a restore has held, and that the caller may change. They
// join the queue in the order of their submission. Unconfirmed jobs can still be held later.
func (s *State) releaseRestored() *musterv1.Outcome {
	rights := s.entry.rights
	held, awaited := s.restoredJobs(func(rec *musterv1.WorldRecord) bool { return rights.covers(rec.Team) && rights.mayChange(rec) })
	release := func(d *musterv1.Deferral) {
		if isHeldByRestore(d) {
			d.Hold = nil
		}
	}
	for _, one := range held {
		for _, w := range one.worlds {
			s.changeDeferral(w, release)
		}
		if one.job == nil {
			s.emitWorld(one.worlds[0], musterv1.Event_KIND_DEFERRAL, "it is released")
			continue
		}
		s.changeDeferralOfJob(one.job, release)
		s.emitJob(one.job, 0, "is released")
	}
	s.settle()
	answer := &musterv1.DeferResponse{Changed: len(held) > 0, Released: uint32(len(held)), Unconfirmed: awaited, Number: s.core.Number}
	return &musterv1.Outcome{Body: &musterv1.Outcome_Defer{Defer: answer}}
}
