package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A world is deferred while it may not ask for hosts. Its record then has one or more of these:
//
//	a hold         until a request releases the world (rules_pool_deferral_request.go)
//	a begin time   until the wall clock of an entry has reached that time
//	its array      until the array has room for another task (rules_job_throttle.go)
//
// A job stores a hold and a begin time for its future worlds, and each world has a copy. So one
// predicate on the record of a world, MayAskForHosts, serves all rules that read the queue:
//
//	placement, gangs, claims,     The scheduler does not see a deferred world that waits (PoolWorld),
//	preemption, loans, backfill   and the state refuses each plan for it (waitingWorld).
//	images                        Only a host that has a place or a growth pulls an image.
//	growth                        A deferred elastic world does not grow (MayGrow).
//	planned moves, replacements   The scheduler seeks no room for the next attempt. So the world runs
//	                              until its drain is due.
//	the start timeout             It does not run while the world is deferred and lacks hosts.
//	age, turn                     Both begin anew when the deferral ends (rejoinQueue).
//	the turn of an array          A deferred task is never the next task.
//	dependents, namesakes         They go on waiting, since the job lives.
//
// A deferral stops no world that has all its hosts, and no restart that keeps them. But a deferred
// world that lacks a host gives up the others too, since it would leave them idle. It is then
// Pending, with the deferral as its reason. A job of roles gives up all its hosts in the same way
// if it cannot go on without that world. An elastic world that still has its minimum shrinks
// instead, since that takes no further room.
//
// For example, a running world on hosts a and b is held. After a crash it restarts on both. After
// the loss of b it frees a, and waits. A day later it is released, and comes after all worlds that
// wait by then.
//
// A begin time is a date, so it needs no shift after an outage or a restore. It has no timer: the
// leader ticks while there is one (AwaitsBeginTime), and each command checks the earliest.
//
// Scripts in testdata: deferral_hold.txt, deferral_running.txt, deferral_elastic.txt and
// deferral_begin.txt.

// MayAskForHosts reports whether no hold, begin time or limit of its array defers a world.
func MayAskForHosts(w *musterv1.WorldRecord) bool { return w.Deferral == nil }

// isDeferredAndWaits reports whether w lacks hosts for which it may not ask.
func (w *world) isDeferredAndWaits() bool { return len(w.vacant) > 0 && !MayAskForHosts(w.rec) }

func (w *world) isDeferredWithoutHosts() bool { return w.isDeferredAndWaits() && w.places.Len() == 0 }

// A deferralChange changes a copy of the deferral of a world or job. That copy is never nil.
type deferralChange func(d *musterv1.Deferral)

// appliedTo returns the deferral after the change; nil if no obstacle is left. d may be nil.
func (change deferralChange) appliedTo(d *musterv1.Deferral) *musterv1.Deferral {
	next := cmp.Or(proto.CloneOf(d), &musterv1.Deferral{})
	change(next)
	if isEmptyDeferral(next) {
		return nil
	}
	return next
}

// changeDeferral changes the deferral of w, and reports whether that has made a difference.
func (s *State) changeDeferral(w *world, change deferralChange) bool {
	next := change.appliedTo(w.rec.Deferral)
	if proto.Equal(next, w.rec.Deferral) {
		return false
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Deferral = next })
	s.dropGrowth(w)
	s.endRestoreHold(w)
	if MayAskForHosts(w.rec) && len(w.vacant) > 0 {
		s.rejoinQueue(w)
	}
	s.touch(w)
	s.touchJobOf(w) // An array reads its indexes again before w is settled.
	return true
}

// changeDeferralOfJob is changeDeferral for the future worlds of j.
func (s *State) changeDeferralOfJob(j *job, change deferralChange) bool {
	next := change.appliedTo(j.rec.Deferral)
	if proto.Equal(next, j.rec.Deferral) {
		return false
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Deferral = next })
	s.touchJob(j)
	return true
}

// rejoinQueue puts a waiting world at the back of the queue, as if it had just been submitted.
// Otherwise a day on hold would earn it a promotion.
func (s *State) rejoinQueue(w *world) {
	s.core.Generation++ // Turns are compared with generations, so they come from the same counter.
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Turn = s.core.Generation
		rec.AttemptSinceNs = s.core.ClockNs
		rec.DeferredAttempt = rec.Attempt
	})
	if w.rec.Condition.Status == musterv1.Status_STATUS_PENDING {
		s.setCondition(w, musterv1.Status_STATUS_PENDING, waitsForHosts)
	}
	s.armTimer(TimerStart, w.rec)
}

// hasRejoinedQueue reports whether a deferral of a world has ended during its present attempt.
func hasRejoinedQueue(w *musterv1.WorldRecord) bool {
	return w.DeferredAttempt != 0 && w.DeferredAttempt == w.Attempt
}

// settleDeferral takes the claim and the hosts of a deferred world that lacks a host, and makes the
// world Pending, unless it can shrink.
func (s *State) settleDeferral(w *world) {
	if MayAskForHosts(w.rec) || w.rec.Stop != 0 || len(s.vacantPlaces(w)) == 0 {
		return
	}
	if s.shrinkWhileDeferred(w) {
		return
	}
	if hasStarted(w.rec.Condition) { // Only a new attempt can be Pending.
		s.yieldHosts(w, s.ranksToYield(w), givesUpHostsWhileDeferred)
		return
	}
	s.giveUpHosts(w)
	reason := describeDeferral(w.rec.Deferral)
	isPending := w.rec.Condition.Status == musterv1.Status_STATUS_PENDING
	if w.mayBePending() || (isPending && w.rec.Condition.Reason != reason) {
		s.setCondition(w, musterv1.Status_STATUS_PENDING, reason)
	}
}

// givesUpHostsWhileDeferred is the cause with which a deferred world stops its ranks.
const givesUpHostsWhileDeferred = "it gives up its hosts, since it lacks some and may not ask for more"

// settleDeferredRoles lets a deferred job of roles give way, once a role has lost the hosts of more
// replicas than it can spare. A role that has yet to get its first hosts does not stop the others.
func (s *State) settleDeferredRoles(j *job) {
	if j.rec.Deferral == nil || !slices.ContainsFunc(j.roles, (*role).hasLostTooManyHosts) {
		return
	}
	keepsHosts := func(w *world) bool { return w.places.Len() > 0 && w.rec.End == nil && !AwaitsRegrouping(w.rec) }
	if !slices.ContainsFunc(j.worlds(), keepsHosts) {
		return
	}
	s.emitJob(j, 0, "gives up its hosts, since it lacks some and may not ask for more")
	for _, w := range j.worlds() {
		s.leaveGang(w)
		if w.hasHadHosts() {
			s.setRegrouping(w, regroupLeaving)
		} else {
			s.setRegrouping(w, regroupSpare)
		}
	}
}

// hasLostTooManyHosts reports whether r has too few replicas without those that have had hosts, and
// may not ask for new ones.
func (r *role) hasLostTooManyHosts() bool {
	lost := uint32(0)
	for _, position := range r.deferred.Keys() {
		if w, _ := r.worlds.Get(position); w.hasHadHosts() {
			lost++
		}
	}
	return lost > 0 && r.size-r.tally.failedOrStopped() < r.minReplicas()+lost
}

func (w *world) hasHadHosts() bool { return w.rec.ChargedNs != 0 }

// maxBeginsPerCommand bounds the worlds and jobs whose begin time one command ends. The others
// follow with the next commands.
const maxBeginsPerCommand = 256

// passBeginTimes removes the begin times that the wall clock has reached. The worlds of a job
// follow it in the same command, so the scheduler never sees a part of a gang.
func (s *State) passBeginTimes() {
	pass := func(d *musterv1.Deferral) { d.BeginUnixMs = s.futureOrNone(d.BeginUnixMs) }
	for passed := 0; passed < maxBeginsPerCommand; passed++ {
		first, ok := s.pool.deferrals.begins.Min()
		if !ok || first.unixMs > s.core.WallMs {
			return
		}
		j := s.jobs.byGeneration[first.generation]
		if j == nil {
			s.changeDeferral(s.byGeneration[first.generation], pass)
			continue
		}
		s.changeDeferralOfJob(j, pass)
		for _, w := range j.worlds() {
			s.changeDeferral(w, pass)
			passed++
		}
	}
}

// futureOrNone returns a begin time, or 0 if it has passed.
func (s *State) futureOrNone(unixMs int64) int64 {
	if unixMs <= s.core.WallMs {
		return 0
	}
	return unixMs
}

// describeDeferral returns the first obstacle of a deferral, as the rest of a sentence that begins
// with "it". The text omits the reason of a hold, which may be private.
func describeDeferral(d *musterv1.Deferral) string {
	switch {
	case d.Hold != nil:
		return describeHold(d.Hold)
	case d.BeginUnixMs != 0:
		return "waits for its begin time"
	}
	return "waits for its turn in its array"
}

func describeHold(h *musterv1.Hold) string {
	if h.ByRestore {
		return "is held after a restore, since it may have run after the backup"
	}
	if h.Holder == "" {
		return "is held until it is released"
	}
	return "is held by " + h.Holder + " until it is released"
}

// ObstacleOf returns the first obstacle of a deferral; OBSTACLE_UNSPECIFIED if d is nil.
func ObstacleOf(d *musterv1.Deferral) musterv1.JobSummary_Obstacle {
	switch {
	case d == nil:
		return musterv1.JobSummary_OBSTACLE_UNSPECIFIED
	case d.Hold.GetKind() == musterv1.Hold_KIND_ADMIN:
		return musterv1.JobSummary_OBSTACLE_HELD_BY_ADMIN
	case d.Hold != nil:
		return musterv1.JobSummary_OBSTACLE_HELD_BY_USER
	case d.BeginUnixMs != 0:
		return musterv1.JobSummary_OBSTACLE_BEGIN_TIME
	}
	return musterv1.JobSummary_OBSTACLE_ARRAY_LIMIT
}

// deferralThatKeepsBack returns the deferral for which j waits at present; nil if there is none.
// Dependencies come after a hold, but before a begin time.
func (j *job) deferralThatKeepsBack() *musterv1.Deferral {
	d := j.rec.Deferral
	if j.awaitsOthers() {
		if d.GetHold() == nil {
			return nil
		}
		return d
	}
	if j.isArray() {
		return j.roles[0].deferralOfWaitingTasks()
	}
	if slices.ContainsFunc(j.roles, func(r *role) bool { return r.deferred.Len() > 0 }) {
		return d
	}
	return nil
}

// setJobPending makes j Pending. A deferral that keeps it back replaces the reason.
func (s *State) setJobPending(j *job, reason string) {
	if d := j.deferralThatKeepsBack(); d != nil && !d.ByArray {
		reason = describeDeferral(d)
	}
	s.setJobCondition(j, musterv1.Status_STATUS_PENDING, reason)
}

// classifyDeferredWorld adds the deferral of a world to its summary.
func (s *State) classifyDeferredWorld(v *musterv1.JobSummary, rec *musterv1.WorldRecord) {
	v.Deferral = rec.Deferral
	if w := s.byGeneration[rec.Generation]; w != nil && w.isDeferredAndWaits() {
		s.classifyDeferred(v, rec.Deferral)
	}
}

// classifyDeferredJob adds the deferral of a job to its summary.
func (s *State) classifyDeferredJob(v *musterv1.JobSummary, j *job) {
	v.Deferral = j.rec.Deferral
	d := j.deferralThatKeepsBack()
	if d == nil || j.isEnding() || !s.follows(jobsMayBeDeferred) {
		return
	}
	s.classifyDeferred(v, d)
	if ObstacleOf(d) != musterv1.JobSummary_OBSTACLE_ARRAY_LIMIT {
		v.Deferral = d
	}
}

func (s *State) classifyDeferred(v *musterv1.JobSummary, d *musterv1.Deferral) {
	v.Obstacle = ObstacleOf(d)
	if v.Status != musterv1.Status_STATUS_PENDING {
		return
	}
	v.Reason = describeDeferral(d)
	if v.Obstacle == musterv1.JobSummary_OBSTACLE_BEGIN_TIME {
		v.Reason += ", in " + nanoseconds(s.timeUntilBegin(d)).Round(nanoseconds(second)).String()
	}
}

// timeUntilBegin returns the nanoseconds until the begin time of d, at most maxClock.
func (s *State) timeUntilBegin(d *musterv1.Deferral) int64 {
	return min(max(d.BeginUnixMs-s.core.WallMs, 0), maxClock/millisecond) * millisecond
}
