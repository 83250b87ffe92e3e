package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file lets the ranks of a world wait until all its hosts have its image.
//
// A pull may take an hour, and hosts differ in speed. A rank that started early would seem to hang,
// or give up on its peers. So a run with an image takes these steps before its start:
//
//  1. It gets its spawn order, and is FETCHING. Its host confirms the order at once, and names the
//     port of rank 0. So all hosts pull at the same time, and later orders are not held up.
//  2. Its host reports that it has the image, and the run is FETCHED.
//  3. When no run of the world is FETCHING, all are released. Notices tell the hosts to start them.
//     The worlds of a job that start together are released together. Those without an image get
//     their orders then.
//
// A run in step 1 or 2 has certainly not started. So the state can withdraw it, and order the rank
// again, without a failure or a restart policy. It does so in these cases:
//
//   - The host is lost or leaves.
//   - The host joins again. An agent keeps no secrets on its disk, so it needs a new order.
//   - The world lacks a host, pauses, or waits for other roles. It then runs nothing, so the rules
//     and the scheduler can take its other hosts.
//   - The host is closed, or a GPU of the place goes out (rules_world_waits.go).
//
// While runs wait, the world awaits its image. It is not idle then, and runs only if other ranks
// have started. Its timeouts for the start, an eviction, a stall and the last ranks are suspended,
// and begin anew afterwards. Only the agent bounds a pull, by failing one that does not advance.
//
// Scripts in testdata: image_wait.txt, image_hosts.txt, image_rank.txt, image_jobs.txt and
// wait_roles.txt.

const (
	notWaiting    = musterv1.Assignment_IMAGE_WAIT_UNSPECIFIED
	fetchingImage = musterv1.Assignment_IMAGE_WAIT_FETCHING
	fetchedImage  = musterv1.Assignment_IMAGE_WAIT_FETCHED
)

// waitingRuns returns the number of runs of w that have not been released.
func (w *world) waitingRuns() uint32 { return w.image.fetching + w.image.fetched }

// applyFetched applies the report of a host that it has the image of a run. It returns a verdict if
// the host must drop that run.
func (s *State) applyFetched(host *musterv1.ProcRef, run *musterv1.Confirm_Fetched) *musterv1.Verdict {
	if v := s.HeldVerdict(run.GetProc(), run.GetOrder()); v != nil {
		return v
	}
	slot, rec := s.lookup(id.SeatOf(run.Proc))
	if rec.imageWait() == fetchingImage && s.isHostOfRun(host, run.Proc, run.Order) {
		s.putImageWait(s.worlds[rec.world()], slot, fetchedImage)
	}
	return nil
}

func (s *State) putImageWait(w *world, slot Slot, wait musterv1.Assignment_ImageWait) {
	rec := s.recs.at(slot).clone()
	rec.setImageWait(wait)
	s.replaceMember(w, slot, rec)
}

// settleImageWait withdraws or releases the waiting runs of w, and stores whether any are left.
func (s *State) settleImageWait(w *world) {
	if w.waitingRuns() > 0 && w.rec.Stop == 0 {
		if len(w.vacant) > 0 || !w.mayOrderSpawns() {
			s.withdrawWaitingRuns(w, 0, Size(w.rec.Spec))
		} else if s.roleInWorldLikeJob(w.rec) == nil && s.isReadyForRelease(w) {
			s.releaseRuns(w)
		}
	}
	awaits := w.waitingRuns() > 0
	if awaits == w.rec.AwaitsImage {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.AwaitsImage = awaits
		if !awaits {
			rec.ImageWaitEndedNs = nonZero(s.core.ClockNs)
		}
	})
	for _, kind := range []TimerKind{TimerStart, TimerEviction, TimerStall, TimerFinish} {
		s.armTimer(kind, w.rec)
	}
}

// afterImageWait returns the time from which a timeout counts that would have begun at sinceNs.
func afterImageWait(rec *musterv1.WorldRecord, sinceNs int64) int64 {
	if rec.ImageWaitEndedNs == 0 {
		return sinceNs
	}
	return max(sinceNs, rec.ImageWaitEndedNs)
}

// onlyAwaitsImage reports whether w awaits its image, and no program of it runs meanwhile.
func (s *State) onlyAwaitsImage(w *world) bool {
	if !w.rec.AwaitsImage || w.alive.all > 0 {
		return false
	}
	if int(w.waitingRuns()) == w.members.len() {
		return true
	}
	for _, slot := range w.members.from(0) { // a program that never joins is not Alive
		if s.recs.at(slot).assigned() == musterv1.Assignment_STATE_STARTED {
			return false
		}
	}
	return true
}

// Releases.

// isReadyForRelease reports whether runs of w wait, all of them have the image, and no host has
// still to get its orders.
func (s *State) isReadyForRelease(w *world) bool {
	allHaveImage := w.image.fetched > 0 && w.image.fetching == 0
	if !allHaveImage || !w.mayOrderSpawns() || s.isHeldByArray(w) {
		return false
	}
	awaitsPort := w.rec.MasterPort == 0 && s.hostOf(w, 0) != nil
	return !awaitsPort && !s.awaitsGPUReport(w)
}

// releaseRuns lets the hosts of w start all its waiting runs.
func (s *State) releaseRuns(w *world) {
	for _, slot := range w.members.from(0) {
		if s.recs.at(slot).imageWait() != notWaiting {
			s.putImageWait(w, slot, notWaiting)
		}
	}
	s.announceNotices(w)
}

// releaseRoles releases the worlds of j that are ready. Those of the roles that have not been live
// yet also wait for each other's pulls, since their programs may expect to meet.
func (s *State) releaseRoles(j *job) {
	anyPulls := slices.ContainsFunc(j.roles, s.pullsForFirstStart)
	s.trackWaitsForPull(j, anyPulls)
	for _, r := range j.roles {
		waitsForOthers := anyPulls && !r.progress().WasLive
		if !hasImage(r.spec().World) || waitsForOthers {
			continue
		}
		missesPeers := len(r.heldBackPeers()) > 0
		for _, w := range r.worlds.Values() {
			switch {
			case !s.isReadyForRelease(w):
			case missesPeers: // unlike the wait for an image, this one does not keep hosts for ever
				s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.AwaitsRoles = true })
				s.touch(w)
			default:
				s.releaseRuns(w)
			}
		}
	}
}

// pullsForFirstStart reports whether r has not been live yet, and one of its worlds is not ready.
// A world that waits for hosts does not count: see heldBackPeers.
func (s *State) pullsForFirstStart(r *role) bool {
	if r.progress().WasLive || !hasImage(r.spec().World) {
		return false
	}
	return slices.ContainsFunc(r.worlds.Values(), func(w *world) bool {
		return w.waitingRuns() > 0 && !s.isReadyForRelease(w)
	})
}

// heldBackPeers returns the roles with an image that start together with r, and for which r waits
// as for those in its `after`:
//
//   - If r has an image, its first start waits for a role that has lost a host during its pull.
//   - Otherwise r waits until those roles are released. Under older rules its first start does not
//     wait, and a failure meanwhile is free (blameWaitingPeer).
func (r *role) heldBackPeers() (names []string) {
	for _, other := range r.job.roles {
		if r.isPeerWithImage(other) && !other.progress().WasLive && r.misses(other) {
			names = append(names, other.spec().Name)
		}
	}
	return names
}

// isPeerWithImage reports whether a role has an image, and starts together with r. It may be r.
func (r *role) isPeerWithImage(other *role) bool {
	if !r.job.follows(peersAwaitWaitingRanks) || r.job.isArray() || !hasImage(other.spec().World) {
		return false
	}
	isSame := func(a, b *musterv1.RoleCondition) bool { return a.Role == b.Role && a.Until == b.Until }
	return slices.EqualFunc(r.spec().After, other.spec().After, isSame)
}

// misses applies the two cases of heldBackPeers.
func (r *role) misses(peer *role) bool {
	if hasImage(r.spec().World) {
		return !r.progress().WasLive && slices.ContainsFunc(peer.worlds.Values(), hasLostHostOfPull)
	}
	_, lacksWorlds := peer.nextWaiting()
	if r.job.follows(rolesAwaitPulls) {
		return lacksWorlds || slices.ContainsFunc(peer.worlds.Values(), awaitsRelease)
	}
	return lacksWorlds || slices.ContainsFunc(peer.worlds.Values(), func(w *world) bool {
		return w.waitingRuns() > 0 || len(w.vacant) > 0 || w.places.Len() == 0
	})
}

// awaitsRelease reports whether w, which has an image, cannot start yet. It omits a replica that
// was added later and has had no hosts, since that replica may never fit.
func awaitsRelease(w *world) bool {
	if w.places.Len() == 0 {
		isOfFirstStart := w.rec.Gang != 0 || w.rec.Replica.GetNumber() == 0
		return isOfFirstStart || w.rec.ImageWaitEndedNs != 0
	}
	return w.waitingRuns() > 0 || len(w.vacant) > 0 || !w.hasSpawnOrders()
}

// awaitsPullOfJob reports whether w has its hosts, and waits for roles while its job pulls an
// image. That is no idle time, or else a long pull would cost the job some of its hosts.
func (s *State) awaitsPullOfJob(w *world) bool {
	r, _ := s.roleOf(w.rec)
	if !w.rec.AwaitsRoles || len(w.vacant) > 0 || !r.job.follows(rolesAwaitPulls) {
		return false
	}
	return slices.ContainsFunc(r.job.roles, s.pullsForFirstStart)
}

// trackWaitsForPull starts or stops the idle time of the worlds of j that wait for roles. They are
// not settled when the pull of another world begins or ends.
func (s *State) trackWaitsForPull(j *job, anyPulls bool) {
	_, hasMaxGrace := MaxGrace(s.core.Settings)
	if !j.follows(rolesAwaitPulls) || !hasMaxGrace {
		return
	}
	for _, w := range j.worlds() {
		isIdle := w.rec.IdleSinceNs != 0
		if w.rec.AwaitsRoles && isIdle == anyPulls {
			s.trackRunTime(w)
		}
	}
}

// hasLostHostOfPull omits a world that awaits roles itself, or two could wait for each other.
func hasLostHostOfPull(w *world) bool {
	return len(w.vacant) > 0 && w.rec.ImageWaitEndedNs != 0 && !w.rec.AwaitsRoles
}

// Withdrawals.

// withdrawWaitingRuns takes back the waiting runs among some ranks of w, and lets their hosts end
// the pulls. It leaves the targets of a stop to that stop.
func (s *State) withdrawWaitingRuns(w *world, from, to uint32) {
	for rank := from; rank < to && w.waitingRuns() > 0; rank++ {
		slot, rec := s.lookup(id.Worker(w.rec.World, rank))
		if rec.imageWait() != notWaiting && !s.isStopTarget(w, rec) {
			s.sendVacatedRanks(w, rank, rank+1, s.hostOf(w, rank), 0)
			s.unassignRank(w, slot, rec)
		}
	}
}

// withdrawWorldsOf withdraws the waiting runs of the worlds on h, whose agent has gone for good.
// That includes their runs on other hosts, which may have been told to meet at h.
func (s *State) withdrawWorldsOf(h *host) {
	for _, p := range h.places {
		w := s.worlds[p.World]
		s.withdrawWaitingRuns(w, 0, Size(w.rec.Spec))
	}
}

// renewWaitingRuns gives new orders to the waiting runs on h, whose agent has joined again.
func (s *State) renewWaitingRuns(h *host) {
	for _, p := range h.places {
		if w := s.worlds[p.World]; w.waitingRuns() > 0 {
			from, to := RanksOf(w.rec, p.Place)
			s.withdrawWaitingRuns(w, from, to)
			s.scheduleSpawns(w)
		}
	}
}

// endWaitsOnLostHost withdraws the waiting runs on h, so that their places can move. A place in
// which another run has got further cannot move. Its runs cease to wait, and share the fate of any
// run on a lost host.
func (s *State) endWaitsOnLostHost(h *host) {
	for _, p := range h.places {
		w := s.worlds[p.World]
		if w.waitingRuns() == 0 {
			continue
		}
		var waiting []Slot
		canMove := true
		from, to := RanksOf(w.rec, p.Place)
		for rank := from; rank < to; rank++ {
			if slot, rec := s.lookup(id.Worker(p.World, rank)); rec.imageWait() != notWaiting {
				waiting = append(waiting, slot)
			} else if rec.assigned() > musterv1.Assignment_STATE_ASSIGNED {
				canMove = false
			}
		}
		if canMove {
			s.withdrawWaitingRuns(w, from, to)
			continue
		}
		for _, slot := range waiting {
			s.putImageWait(w, slot, notWaiting)
		}
	}
}
