package fsm

import (
	"errors"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A preempted world first finishes its next save. Then its ranks end as for a restart, which is not
// counted, and it gives up its hosts. Meanwhile the world that waits for them has a claim. Both are
// in the state, so the next leader keeps the room, too.

const (
	// PhaseSave is the phase in which a program writes a checkpoint.
	PhaseSave = "save"
	// MaxClaimed bounds the places of a claim.
	MaxClaimed = 2048
)

// applyPreempt marks the victims of a waiting world or gang, if it fits without them.
func (s *State) applyPreempt(p *musterv1.Preempt) *musterv1.Outcome {
	w, err := s.waitingWorld(p.GetPlace().GetGeneration(), p.GetPlace().GetAttempt())
	if err != nil {
		return refusePlan(err)
	}
	if p.Recall && s.StoresLoans() {
		return s.recall(w, p)
	}
	if len(p.Place.Hosts) == 0 {
		s.dropClaims(w)
		return &musterv1.Outcome{}
	}
	victims, err := s.checkVictims(w, p)
	if err == nil {
		err = s.claimTogether(append([]*musterv1.Place{p.Place}, p.Others...), victims)
	}
	if err != nil {
		return refusePlan(err)
	}
	return s.markVictims(w, victims)
}

// markVictims gives some worlds notice that they must make room for w.
func (s *State) markVictims(w *world, victims []*world) *musterv1.Outcome {
	wait := s.core.Settings.GetPreemptWaitNs()
	for _, v := range victims {
		s.setPreemption(v, &musterv1.Preemption{ForGeneration: w.rec.Generation, SinceNs: s.core.ClockNs, DeadlineNs: s.core.ClockNs + wait})
		if v.rec.Stop == 0 && s.awaitsSave(v) {
			s.emitWorld(v, musterv1.Event_KIND_PREEMPTION, fmt.Sprintf("it is preempted after its next save, or in %v", nanoseconds(wait)))
		}
		s.armTimer(TimerPreemption, v.rec)
		s.cutStop(v)
		s.touch(v)
	}
	return &musterv1.Outcome{}
}

// checkVictims returns the victims of a command. Worlds that are ending anyway may be among them,
// so that their room is kept as well.
func (s *State) checkVictims(w *world, p *musterv1.Preempt) (victims []*world, _ error) {
	places := len(p.Place.Hosts)
	for _, other := range p.Others {
		places += len(other.GetHosts())
	}
	if w.rec.Claim != nil || len(p.Victims) == 0 || places > MaxClaimed {
		return nil, errors.New("the world has a claim already, or no victims, or too many places")
	}
	for i, generation := range p.Victims {
		v := s.byGeneration[generation]
		isFree := v != nil && v != w && v.places.Len() > 0 && v.rec.Preemption == nil && (i == 0 || p.Victims[i-1] < generation)
		if !isFree || !v.rec.Spec.GetPreemptible() && v.rec.End == nil {
			return nil, fmt.Errorf("generation %d cannot be preempted", generation)
		}
		victims = append(victims, v)
	}
	return victims, nil
}

// keepRoom gives w a claim on some places. It copies only the fields that it knows, so that the
// record stays within its bounds.
func (s *State) keepRoom(w *world, p *musterv1.Place) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Claim = &musterv1.Place{FirstRanks: p.FirstRanks, Hosts: p.Hosts, Anew: p.Anew}
	})
}

// dropClaim ends the claim of w, if it has one, and spares its victims that still run.
func (s *State) dropClaim(w *world) {
	if w.rec.Claim == nil && !w.rec.Recalls {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Claim, rec.Recalls = nil, false })
	for _, generation := range s.pool.victims.Keys() {
		if v := s.byGeneration[generation]; v.rec.Preemption.ForGeneration == w.rec.Generation {
			s.setPreemption(v, nil)
			if v.rec.Stop == 0 {
				s.emitWorld(v, musterv1.Event_KIND_PREEMPTION, "it goes on: its room is no longer needed")
			}
		}
	}
}

// setPreemption stores that w is to be preempted or, with nil, that it is not.
func (s *State) setPreemption(w *world, p *musterv1.Preemption) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Preemption = p })
	if s.pool.victims.Delete(w.rec.Generation); p != nil {
		s.pool.victims.Insert(w.rec.Generation)
	}
	s.announceNotices(w)
}

// settlePreemption stops a victim once there is no save to wait for.
func (s *State) settlePreemption(w *world) {
	if w.rec.Preemption != nil && w.rec.Stop == 0 && !w.isComplete() && !s.awaitsSave(w) {
		s.preempt(w)
	}
}

// awaitsSave reports whether a victim has time left for a save that it has yet to end.
func (s *State) awaitsSave(w *world) bool {
	return w.alive.all > 0 && w.rec.Preemption.DeadlineNs > s.core.ClockNs && s.awaitsSaveAfter(w, w.rec.Preemption.SinceNs)
}

// awaitsSaveAfter reports whether w has reported saves, and has yet to end one after a time. All
// ranks that save must have done so, since a part of a checkpoint is of no use.
func (s *State) awaitsSaveAfter(w *world, sinceNs int64) bool {
	saved := false
	for _, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		switch p := rec.extras().progress; {
		case p == nil || !rec.isRunning():
		case p.SavedNs != 0 && p.SavedNs > sinceNs:
			saved = true
		case p.SavedNs != 0 || p.Phase == PhaseSave:
			return true
		}
	}
	return !saved && w.rec.SavedNs != 0
}

// preempt stops a victim. Independent ranks that have completed do not run again. The text names
// the other world only to its own team.
func (s *State) preempt(w *world) {
	other := "a world of another team"
	if o := s.byGeneration[w.rec.Preemption.ForGeneration]; o != nil && (o.rec.Team == w.rec.Team || w.rec.Team == "") {
		other = "world " + o.rec.World
	}
	s.yield(w, s.ranksToYield(w), "preempted for "+other)
}

// ranksToYield returns the ranks that start again after w has made room for others.
func (s *State) ranksToYield(w *world) musterv1.RestartPolicy_Ranks {
	if s.areIndependent(w.rec) && w.rec.Spec.FinishWithinNs == 0 { // that time would pass while the others wait
		return musterv1.RestartPolicy_RANKS_FAILED
	}
	return musterv1.RestartPolicy_RANKS_ALL
}

// yield ends the attempt of w. It then gives up its hosts: see nextAttempt.
func (s *State) yield(w *world, ranks musterv1.RestartPolicy_Ranks, why string) {
	s.blame(w, s.newCause(musterv1.Cause_FAULT_PREEMPTION, why))
	s.beginStop([]ending{{world: w, restarting: ranks, allFailed: true}}, false, 0, why)
}

// wasPreempted reports whether the last attempt of a preemptible world has ended for another world.
func wasPreempted(w *musterv1.WorldRecord) bool { return w.Spec.GetPreemptible() && hasYielded(w) }

func hasYielded(w *musterv1.WorldRecord) bool {
	n := len(w.EarlierCauses)
	return n > 0 && w.EarlierCauses[n-1].Fault == musterv1.Cause_FAULT_PREEMPTION
}

// noteSave adds to the progress of a rank when it last ended a save. For agents that do not say so,
// it is when the rank left the phase. Others know that a save can contain further phases.
func (s *State) noteSave(w *world, rec *record, now *musterv1.Progress, p *musterv1.RankProgress) {
	if !s.follows(preemptionAwaitsSaves) {
		return
	}
	switch before := rec.extras().progress; {
	case p.SavedAgeNs != nil:
		now.SavedNs = nonZero(s.core.ClockNs - min(max(*p.SavedAgeNs, 0), maxTimeout))
	case before.GetPhase() == PhaseSave && now.Phase != PhaseSave && s.hostOf(w, rec.rank).lacks(featureNotices):
		now.SavedNs = nonZero(now.AtNs)
	default:
		now.SavedNs = before.GetSavedNs()
	}
	isNews := w.rec.SavedNs == 0 || now.SavedNs > w.rec.SavedNs+w.rec.Timeouts.GetReportIntervalNs()/2 // many ranks report one save
	if now.SavedNs != 0 && isNews {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.SavedNs = now.SavedNs })
	}
}

// The scheduler lends reserved room to preemptible worlds. The state stores whose room it was, so
// that the next leader also lets those worlds take it back.

// MaxLenders bounds WorldRecord.lenders.
const MaxLenders = 8

// StoresLoans reports whether the rules allow loans of reserved room.
func (s *State) StoresLoans() bool { return s.follows(reservedRoomIsLent) }

// noteLenders stores the lenders of a Place. A world that only replaces some hosts keeps its own.
func (s *State) noteLenders(w *world, p *musterv1.Place) {
	if s.StoresLoans() && w.places.Len() == 0 && len(w.rec.Lenders)+len(p.Lenders) > 0 {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Lenders = p.Lenders[:min(len(p.Lenders), MaxLenders)] })
	}
}

// recall preempts worlds in the room of w. It makes no claim, since the rest of that room is held
// until time limits end. w may have inherited their loans from another lender.
func (s *State) recall(w *world, p *musterv1.Preempt) *musterv1.Outcome {
	victims, err := s.checkVictims(w, p)
	if slices.ContainsFunc(victims, func(v *world) bool { return len(v.rec.Lenders) == 0 }) {
		err = errors.New("a victim has no loan")
	}
	if err != nil {
		return refusePlan(err)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Recalls = true })
	return s.markVictims(w, victims)
}

// A job that holds hosts and lacks others can give way. The scheduler decides when, and names the
// worlds. They end their attempts without a charge, and form a gang once the last has stopped. They
// keep their generations, and so their turn. Spare worlds get no hosts before that gang does.

const (
	regroupLeaving = musterv1.WorldRecord_REGROUPING_LEAVING
	regroupQueued  = musterv1.WorldRecord_REGROUPING_QUEUED
	regroupSpare   = musterv1.WorldRecord_REGROUPING_SPARE
)

// AwaitsRegrouping reports whether a world may get no hosts, since its job gives way.
func AwaitsRegrouping(w *musterv1.WorldRecord) bool {
	return w.Regrouping == regroupLeaving || w.Regrouping == regroupSpare
}

// giveWayWithJob applies a Postpone that names worlds of the job of w, which waits.
func (s *State) giveWayWithJob(w *world, p *musterv1.Postpone) *musterv1.Outcome {
	if s.poolRole(w) == (PoolRole{}) {
		return refusePlan(fmt.Errorf("world %s has no job that can give way", w.rec.World))
	}
	r, _ := s.roleOf(w.rec)
	named := slices.Concat(p.Together, p.Spare)
	for _, generation := range named {
		if o := s.byGeneration[generation]; o == nil || o.rec.Replica.GetGeneration() != r.job.rec.Generation || o.rec.Stop != 0 {
			return refusePlan(fmt.Errorf("generation %d cannot give way with world %s", generation, w.rec.World))
		}
	}
	s.emitJob(r.job, 0, fmt.Sprintf("gives up hosts, since world %s has waited for long", w.rec.World))
	for i, generation := range named {
		if o := s.byGeneration[generation]; i < len(p.Together) {
			s.leaveGang(o)
			s.setRegrouping(o, regroupLeaving)
		} else {
			s.setRegrouping(o, regroupSpare)
		}
	}
	return &musterv1.Outcome{}
}

// gaveWay reports whether the last attempt of a replica has ended to make room for others.
func (s *State) gaveWay(w *musterv1.WorldRecord) bool {
	r, _ := s.roleOf(w)
	return r != nil && !r.job.isArray() && r.job.follows(jobsGiveWay) && hasYielded(w)
}

func (s *State) setRegrouping(w *world, to musterv1.WorldRecord_Regrouping) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Regrouping = to })
	s.touch(w)
}

// regroup takes the next step for the worlds of j that give way.
func (s *State) regroup(j *job) {
	var worlds []*world
	for _, r := range j.roles {
		for _, generation := range r.regrouping.Keys() {
			if w := s.byGeneration[generation]; w != nil && w.rec.End == nil {
				worlds = append(worlds, w)
			} else {
				r.regrouping.Delete(generation)
			}
		}
	}
	isStopping, isQueued := false, false
	for _, w := range worlds {
		if AwaitsRegrouping(w.rec) {
			s.giveUpHosts(w)
			isStopping = isStopping || w.rec.Stop != 0
		}
		isQueued = isQueued || w.rec.Regrouping == regroupLeaving || w.rec.Regrouping == regroupQueued && w.rec.Gang != 0
	}
	gang := uint64(0)
	for _, w := range worlds {
		switch {
		case !isQueued:
			s.setRegrouping(w, musterv1.WorldRecord_REGROUPING_UNSPECIFIED)
		case !isStopping && w.rec.Regrouping == regroupLeaving:
			if gang == 0 {
				gang = s.draw()
			}
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Gang = gang })
			s.setRegrouping(w, regroupQueued)
		}
		if w.rec.Stop == 0 && w.places.Len() == 0 && !w.rec.AwaitsRoles {
			s.awaitRoles(w) // they may have been live when its attempt began
		}
	}
}

// giveUpHosts takes the hosts of w, or ends its attempt if ranks may run there.
func (s *State) giveUpHosts(w *world) {
	if w.rec.Claim != nil || w.rec.Recalls {
		s.dropClaims(w)
	}
	switch {
	case w.rec.Stop != 0 || w.places.Len() == 0:
	case s.runsNothing(w):
		s.release(w)
		s.wait(w)
		s.beginPending(w)
	default:
		s.yield(w, s.ranksToYield(w), "it gives up its hosts, since its job lacks some and makes no progress")
	}
}
