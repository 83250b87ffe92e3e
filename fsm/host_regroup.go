package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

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
