package fsm

import (
	"errors"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file has the rules by which a world gives up its hosts for other worlds. The scheduler
// chooses that world. The rules check that its plan is safe, and carry it out.
//
// A preemption has these steps:
//
//  1. The scheduler proposes Preempt. The waiting world gets a claim on the room, and each victim
//     gets a Preemption. Both are in the state, so the next leader keeps the room, too.
//  2. A victim that is known to save may finish its next save, for at most the setting
//     preempt-wait. A save is the writing of a checkpoint. Other victims skip this step, and so
//     does one that is stopping or has no living rank.
//  3. settlePreemption stops the ranks of the victim as for a restart, with their grace. That uses
//     no restart, and needs no restart policy.
//  4. When the ranks have ended, nextAttempt releases all hosts of the victim, which waits again.
//     That wait does not count toward its start timeout. The scheduler then places the world that
//     has the claim.
//
// A victim must have hosts, and be preemptible or ending anyway. One that was only ending ceases to
// be a victim if a corrected cause lets it restart. The rules check that the waiting world then
// fits, but priorities and the setting min-run are up to the scheduler.
//
// A world is known to save if a rank is saving or has saved, even in an earlier attempt. Only a
// save that ends after step 1 counts. Each running rank that saves must have ended one, and the
// others are not awaited. For an older agent, a save ends when a rank leaves the phase "save".
//
// For example, preempt-wait is 5 min, and a victim with 8 ranks is marked at 10:00. Only ranks 0
// and 4 save. If they finish at 10:01 and 10:03, its stop begins at 10:03. If rank 4 has finished
// at 9:59 and does not save again, the stop begins at 10:05.
//
// All ranks of a victim run again, except completed ones under --restart rank without
// --finish-within. A victim that restarts all ranks for another reason in step 2 goes on to step 4.
//
// A claim ends when its world no longer waits, or when the scheduler withdraws it because it is of
// no use. Victims in step 2 are then spared, but a stop that has begun goes on. A restore keeps the
// claims of its file, and the time that their victims had left.
//
// Two variants have their own sections below. A world can recall the reserved room that was lent to
// others, which preempts them without a claim. And a job that has some hosts but lacks others can
// give way: its worlds give up their hosts, and then wait as a gang. They need not be preemptible,
// use no restart, and get no time for a save.
//
// Scripts in testdata: preempt_at_once.txt, preempt_saves.txt, preempt_completed.txt,
// preempt_withdrawn.txt, preempt_failover.txt, hosts_lent.txt and jobs_give_way.txt.

// applyPreempt gives a waiting world or gang a claim and marks its victims, if it fits without
// them. A command without hosts withdraws the claim instead, unless it is a recall.
func (s *State) applyPreempt(p *musterv1.Preempt) *musterv1.Outcome {
	w, err := s.waitingWorld(p.GetPlace().GetGeneration(), p.GetPlace().GetAttempt())
	if err != nil {
		return refusePlan(err)
	}
	if p.Recall && s.StoresLoans() {
		return s.recallLoans(w, p)
	}
	if len(p.Place.Hosts) == 0 {
		s.dropGangClaims(w)
		return &musterv1.Outcome{}
	}
	victims, err := s.checkVictims(w, p)
	if err != nil {
		return refusePlan(err)
	}
	places := append([]*musterv1.Place{p.Place}, p.Others...)
	if err := s.claimForGang(places, victims); err != nil {
		return refusePlan(err)
	}
	return s.markVictims(w, victims)
}

// MaxClaimed is the greatest number of places in the claims of one Preempt command.
const MaxClaimed = 2048

// checkVictims returns the victims that a command names for w, or an error if the command is
// invalid. Their generations must ascend, so no victim is named twice.
func (s *State) checkVictims(w *world, p *musterv1.Preempt) (victims []*world, _ error) {
	places := len(p.Place.Hosts)
	for _, other := range p.Others {
		places += len(other.GetHosts())
	}
	if w.rec.Claim != nil || len(p.Victims) == 0 || places > MaxClaimed {
		return nil, errors.New("the world has a claim already, or no victims, or too many places")
	}
	for i, generation := range p.Victims {
		victim := s.byGeneration[generation]
		ascends := i == 0 || p.Victims[i-1] < generation
		if !ascends || victim == w || !mayBecomeVictim(victim) {
			return nil, fmt.Errorf("generation %d cannot be preempted", generation)
		}
		victims = append(victims, victim)
	}
	return victims, nil
}

// mayBecomeVictim reports whether w, which may be nil, has hosts that a preemption can take. A
// world that is ending anyway need not be preemptible. It becomes a victim so that its room is kept
// as well.
func mayBecomeVictim(w *world) bool {
	if w == nil || w.places.Len() == 0 || w.rec.Preemption != nil {
		return false
	}
	return w.rec.Spec.GetPreemptible() || w.rec.End != nil
}

// setClaim gives w a claim on some places. It copies only the fields that a claim needs, so that
// the record stays within its bounds.
func (s *State) setClaim(w *world, p *musterv1.Place) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		// Omits Generation, Attempt, Number, Lenders.
		rec.Claim = &musterv1.Place{FirstRanks: p.FirstRanks, Hosts: p.Hosts, Anew: p.Anew}
	})
}

// markVictims notifies some worlds that they must make room for w. settlePreemption stops them.
func (s *State) markVictims(w *world, victims []*world) *musterv1.Outcome {
	preemptWait := s.core.Settings.GetPreemptWaitNs()
	for _, victim := range victims {
		s.setPreemption(victim, &musterv1.Preemption{
			ForGeneration: w.rec.Generation,
			SinceNs:       s.core.ClockNs,
			DeadlineNs:    s.core.ClockNs + preemptWait,
		})
		if victim.rec.Stop == 0 && s.awaitsSave(victim) {
			s.emitWorld(victim, musterv1.Event_KIND_PREEMPTION,
				fmt.Sprintf("it is preempted after its next save, or in %v", nanoseconds(preemptWait)))
		}
		s.armTimer(TimerPreemption, victim.rec)
		s.cutStop(victim) // The victim may be stopping already, with a long grace.
		s.touch(victim)
	}
	return &musterv1.Outcome{}
}

// setPreemption makes w a victim or, with nil, ends that. It notifies the hosts of w.
func (s *State) setPreemption(w *world, p *musterv1.Preemption) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Preemption = p })
	s.pool.victims.Delete(w.rec.Generation)
	if p != nil {
		s.pool.victims.Insert(w.rec.Generation)
	}
	s.announceNotices(w)
}

// dropClaim ends the claim or the recall of w, if it has one. Its victims cease to be victims, but
// a stop that has begun goes on.
func (s *State) dropClaim(w *world) {
	if w.rec.Claim == nil && !w.rec.Recalls {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Claim = nil
		rec.Recalls = false
	})
	for _, generation := range s.pool.victims.Keys() {
		victim := s.byGeneration[generation]
		if victim.rec.Preemption.ForGeneration != w.rec.Generation {
			continue
		}
		s.setPreemption(victim, nil)
		if victim.rec.Stop == 0 {
			s.emitWorld(victim, musterv1.Event_KIND_PREEMPTION, "it goes on: its room is no longer needed")
		}
	}
}

// settlePreemption stops w if it is a victim, and there is no save to wait for.
func (s *State) settlePreemption(w *world) {
	if w.rec.Preemption == nil || w.rec.Stop != 0 || w.isComplete() {
		return
	}
	if !s.awaitsSave(w) {
		s.stopVictim(w)
	}
}

// stopVictim ends the attempt of a victim. The reason names the world that gets the room, unless
// the victim has a team and that world does not belong to it.
func (s *State) stopVictim(w *world) {
	forWhom := s.jobText("a world of another team")
	if other := s.byGeneration[w.rec.Preemption.ForGeneration]; other != nil {
		if other.rec.Team == w.rec.Team || w.rec.Team == "" {
			forWhom = s.jobText("world %s", other.rec.World)
		}
	}
	s.yieldHosts(w, s.ranksToYield(w), "preempted for "+forWhom)
}

// ranksToYield returns which ranks of w start again after it has given up its hosts. If the ranks
// are independent, those that have completed do not run again. But all do if the spec has
// finish_within_ns, since that time would pass while the other ranks wait for hosts.
func (s *State) ranksToYield(w *world) musterv1.RestartPolicy_Ranks {
	if s.areIndependent(w.rec) && w.rec.Spec.FinishWithinNs == 0 {
		return musterv1.RestartPolicy_RANKS_FAILED
	}
	return musterv1.RestartPolicy_RANKS_ALL
}

// yieldHosts stops all ranks of w, with a cause that uses no restart. nextAttempt releases the
// hosts because of that cause.
func (s *State) yieldHosts(w *world, ranks musterv1.RestartPolicy_Ranks, why string) {
	s.setFirstCause(w, s.newCause(musterv1.Cause_FAULT_PREEMPTION, why))
	s.stopRanks([]ending{{world: w, restarting: ranks, allFailed: true}}, why)
}

// hasYielded reports whether the latest of the earlier causes of a world is that of yieldHosts.
func hasYielded(w *musterv1.WorldRecord) bool {
	n := len(w.EarlierCauses)
	return n > 0 && w.EarlierCauses[n-1].Fault == musterv1.Cause_FAULT_PREEMPTION
}

// wasPreempted reports whether the last attempt of a preemptible world has ended for another world.
func wasPreempted(w *musterv1.WorldRecord) bool { return w.Spec.GetPreemptible() && hasYielded(w) }

// The following functions track saves. Planned drains and growth wait for saves, too.

// PhaseSave is the phase in which a program writes a checkpoint.
const PhaseSave = "save"

// awaitsSave reports whether a victim may run on to finish a save. It needs a rank that is Alive,
// and time until the deadline of its preemption.
func (s *State) awaitsSave(w *world) bool {
	if w.alive.all == 0 || w.rec.Preemption.DeadlineNs <= s.core.ClockNs {
		return false
	}
	return s.awaitsSaveAfter(w, w.rec.Preemption.SinceNs)
}

// awaitsSaveAfter reports whether w is known to save, and has yet to finish a save after sinceNs.
// Each running rank that saves must have finished one, since a part of a checkpoint is of no use.
func (s *State) awaitsSaveAfter(w *world, sinceNs int64) bool {
	anyRankSaved := false
	for _, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		progress := rec.extras().progress
		if progress == nil || !rec.isRunning() {
			continue
		}
		hasEverSaved := progress.SavedNs != 0
		switch {
		case hasEverSaved && progress.SavedNs > sinceNs:
			anyRankSaved = true
		case hasEverSaved || progress.Phase == PhaseSave:
			return true
		}
	}
	// If no running rank has saved, the world is still known to save if an earlier run has.
	return !anyRankSaved && w.rec.SavedNs != 0
}

// noteSave sets in the new progress of a rank when that rank last finished a save. rec still has
// the previous progress. The time of a new save is also stored in the world.
func (s *State) noteSave(w *world, rec *record, progress *musterv1.Progress, report *musterv1.RankProgress) {
	if !s.follows(preemptionAwaitsSaves) {
		return
	}
	before := rec.extras().progress
	leftPhaseSave := before.GetPhase() == PhaseSave && progress.Phase != PhaseSave
	switch {
	case report.SavedAgeNs != nil:
		age := min(max(*report.SavedAgeNs, 0), maxTimeout)
		progress.SavedNs = nonZero(s.core.ClockNs - age)
	case leftPhaseSave && s.hostOf(w, rec.rank).lacks(featureNotices):
		// An older agent does not report saves, so the end of the phase counts. For newer agents it
		// does not, since a save can contain further phases.
		progress.SavedNs = nonZero(progress.AtNs)
	default:
		progress.SavedNs = before.GetSavedNs()
	}
	if progress.SavedNs == 0 {
		return
	}
	// Many ranks report the same save. Times within half a report interval count as one save.
	sameSaveNs := w.rec.Timeouts.GetReportIntervalNs() / 2
	if w.rec.SavedNs != 0 && progress.SavedNs <= w.rec.SavedNs+sameSaveNs {
		return
	}
	// The interval is that of one run of one rank, since ranks may end the same save far apart.
	intervalNs := progress.SavedNs - before.GetSavedNs()
	hasInterval := before.GetSavedNs() != 0 && intervalNs > sameSaveNs && s.follows(movesAwaitRoom)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.SavedNs = progress.SavedNs
		if hasInterval {
			rec.SaveIntervalNs = min(intervalNs, maxTimeout)
		}
	})
}

// The scheduler reserves room for waiting worlds, and meanwhile lends it to preemptible worlds. The
// state stores the lenders of each borrower, so that the next leader also lets them recall the
// room.

// MaxLenders is the greatest length of WorldRecord.lenders.
const MaxLenders = 8

// StoresLoans reports whether the rules allow loans of reserved room.
func (s *State) StoresLoans() bool { return s.follows(reservedRoomIsLent) }

// noteLenders replaces the lenders of w with those of a Place. A world that only replaces some of
// its hosts keeps its lenders.
func (s *State) noteLenders(w *world, p *musterv1.Place) {
	if !s.StoresLoans() || w.places.Len() > 0 {
		return
	}
	if len(w.rec.Lenders) > 0 || len(p.Lenders) > 0 {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Lenders = p.Lenders[:min(len(p.Lenders), MaxLenders)] })
	}
}

// recallLoans preempts worlds that have borrowed the reserved room of w. It makes no claim, since
// other worlds use the rest of that room until their time limits. Each victim needs a lender, but
// that need not be w, which may have inherited the loan.
func (s *State) recallLoans(w *world, p *musterv1.Preempt) *musterv1.Outcome {
	victims, err := s.checkVictims(w, p)
	if err != nil {
		return refusePlan(err)
	}
	if slices.ContainsFunc(victims, func(victim *world) bool { return len(victim.rec.Lenders) == 0 }) {
		return refusePlan(errors.New("a victim has no loan"))
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Recalls = true })
	return s.markVictims(w, victims)
}

// A job that has some hosts and lacks others can give way. The scheduler decides when, and names
// the worlds. They end their attempts and use no restart. They keep their generations, and so their
// turns in the queue. The worlds then regroup, as they also do when their job is requeued:
//
//  1. Leaving and spare worlds give up their hosts, and get no new ones.
//  2. When all of them have stopped, the leaving worlds form a gang, and are queued.
//  3. When that gang has been placed, the regrouping is over, and spare worlds may get hosts.

// These are the states of a world that regroups.
const (
	regroupLeaving = musterv1.WorldRecord_REGROUPING_LEAVING
	regroupQueued  = musterv1.WorldRecord_REGROUPING_QUEUED
	regroupSpare   = musterv1.WorldRecord_REGROUPING_SPARE
)

// AwaitsRegrouping reports whether a world must get no hosts, since the worlds of its job regroup.
func AwaitsRegrouping(w *musterv1.WorldRecord) bool {
	return w.Regrouping == regroupLeaving || w.Regrouping == regroupSpare
}

// giveWayWithJob applies a Postpone by which the job of the waiting world w gives way. It only
// marks the worlds that the command names. settleRegrouping does the rest.
func (s *State) giveWayWithJob(w *world, p *musterv1.Postpone) *musterv1.Outcome {
	if s.poolRole(w) == (PoolRole{}) {
		return refusePlan(fmt.Errorf("world %s has no job that can give way", w.rec.World))
	}
	r, _ := s.roleOf(w.rec)
	for _, generation := range slices.Concat(p.Together, p.Spare) {
		named := s.byGeneration[generation]
		belongsToJob := named != nil && named.rec.Replica.GetGeneration() == r.job.rec.Generation
		if !belongsToJob || named.rec.Stop != 0 {
			return refusePlan(fmt.Errorf("generation %d cannot give way with world %s", generation, w.rec.World))
		}
	}
	s.emitJob(r.job, 0, s.jobText("gives up hosts, since world %s has waited for long", w.rec.World))
	for _, generation := range p.Together {
		leaving := s.byGeneration[generation]
		s.leaveGang(leaving)
		s.setRegrouping(leaving, regroupLeaving)
	}
	for _, generation := range p.Spare {
		s.setRegrouping(s.byGeneration[generation], regroupSpare)
	}
	return &musterv1.Outcome{}
}

// setRegrouping stores the state of w in a regrouping. It touches w, so its job is settled, too.
func (s *State) setRegrouping(w *world, to musterv1.WorldRecord_Regrouping) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Regrouping = to })
	s.touch(w)
}

// settleRegrouping takes the next step for the worlds of j that regroup.
func (s *State) settleRegrouping(j *job) {
	worlds := s.collectRegrouping(j)
	anyIsStopping := false
	gangLacksHosts := false // The gang has yet to form, or to be placed.
	for _, w := range worlds {
		if AwaitsRegrouping(w.rec) {
			s.giveUpHosts(w)
			if w.rec.Stop != 0 {
				anyIsStopping = true
			}
		}
		waitsInGang := w.rec.Regrouping == regroupQueued && w.rec.Gang != 0
		if w.rec.Regrouping == regroupLeaving || waitsInGang {
			gangLacksHosts = true
		}
	}
	gang := uint64(0)
	for _, w := range worlds {
		switch {
		case !gangLacksHosts:
			s.setRegrouping(w, musterv1.WorldRecord_REGROUPING_UNSPECIFIED)
		case !anyIsStopping && w.rec.Regrouping == regroupLeaving:
			if gang == 0 {
				gang = s.draw()
			}
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Gang = gang })
			s.setRegrouping(w, regroupQueued)
		}
		if w.rec.Stop == 0 && w.places.Len() == 0 && !w.rec.AwaitsRoles {
			s.awaitRoles(w) // The roles that it needs may have been live when its attempt began.
		}
	}
}

// collectRegrouping returns the worlds of j that regroup. It removes the worlds that are ending or
// have ended from the indexes of their roles.
func (s *State) collectRegrouping(j *job) (worlds []*world) {
	for _, r := range j.roles {
		for _, generation := range r.regrouping.Keys() {
			if w := s.byGeneration[generation]; w != nil && w.rec.End == nil {
				worlds = append(worlds, w)
			} else {
				r.regrouping.Delete(generation)
			}
		}
	}
	return worlds
}

// giveUpHosts takes the claim and the hosts of w. If ranks may run on those hosts, it stops them
// first. It takes no hosts from a world that has a stop operation.
func (s *State) giveUpHosts(w *world) {
	if w.rec.Claim != nil || w.rec.Recalls {
		s.dropGangClaims(w)
	}
	if w.rec.Stop != 0 || w.places.Len() == 0 {
		return
	}
	if !s.runsNothing(w) {
		why := "it gives up its hosts, since its job lacks some and makes no progress"
		if !MayAskForHosts(w.rec) {
			why = givesUpHostsWhileDeferred
		}
		s.yieldHosts(w, s.ranksToYield(w), why)
		return
	}
	s.releaseHosts(w)
	s.updateWaiting(w)
	s.beginPending(w)
}

// gaveWay reports whether the last attempt of a replica has ended to make room for others.
func (s *State) gaveWay(w *musterv1.WorldRecord) bool {
	r, _ := s.roleOf(w)
	if r == nil || r.job.isArray() {
		return false
	}
	return r.job.follows(jobsGiveWay) && hasYielded(w)
}
