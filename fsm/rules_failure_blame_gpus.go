package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Faults of GPUs that arrive late. A program may crash before its host learns of the fault of its
// GPU. By then the world may have restarted, moved or ended.
//
// A fault explains the failures of started ranks from 10 s before it may have happened. If the GPU
// is at fault, their restarts are refunded, and the pause ends. But an Xid explains only the latest
// crash, and among independent ranks only a crash on the GPU's host counts, preferably one of the
// rank that has the GPU. A GPU of a reserved host refunds nothing. A world that has ended gets the
// new cause, and stays ended. rules_failure_gpu_wait.go delays such an end.
//
// For example, a world crashes at 20 s, 22 s and 26 s. A fatal Xid at 27 s refunds one restart. If
// a poll finds at 27 s that the GPU needs a reset, all three are refunded.
//
// The rows are those of the table in rules_failure_blame.go. The stories in
// rules_failure_gpus_test.go show these rules.

// blameLateGPUFault corrects the failures since sinceNs that the fault of a GPU explains (row 10).
// generation names a living or ended world that has used the GPU. It corrects the earlier causes of
// that world, then its first cause, and then its job.
func (s *State) blameLateGPUFault(generation uint64, gpu *musterv1.Cause, sinceNs int64) {
	w := s.byGeneration[generation]  // nil if the world has ended
	rec := s.worldRecord(generation) // stays as it was before the corrections
	if w != nil {
		gpu = proto.CloneOf(s.chargeableGPUCause(w, gpu))
		gpu.Rank = s.firstRankOn(w, s.pool.byName[gpu.Machine])
	}
	firstNumber := s.firstNumberExplained(rec, gpu)
	ownCrash := s.crashOfRankWithGPU(w, gpu, sinceNs)
	failsByCause := w != nil && w.isFailing() && s.isEpisodeDecidedByCause(w)
	isResult := func(c *musterv1.Cause) bool {
		// A cause that names a GPU's fault has its explanation already. A diagnosis may still
		// change that cause, but another Xid may change only the first cause of a living world.
		isPresentCause := w != nil && c == rec.FirstCause
		if c.GetGpu() != nil && !isDriverDiagnosis(gpu.Gpu) && !isPresentCause {
			return false
		}
		isRecent := c.GetAtNs() >= sinceNs && c.GetNumber() >= firstNumber
		if ownCrash != nil && (c == rec.FirstCause || slices.Contains(rec.EarlierCauses, c)) {
			isRecent = c == ownCrash
		}
		return isRecent && explainedByGPU(c, gpu) != c && s.mayDependOnGPU(rec, c, gpu)
	}
	refunds := isGPUAtFault(gpu) && !s.isReservedGPUAtFault(gpu)

	for i, c := range rec.EarlierCauses {
		if isResult(c) {
			s.explainEarlierCause(w, rec, i, gpu, refunds)
		}
	}
	if isResult(rec.FirstCause) {
		s.explainFirstCause(w, rec, gpu)
	}
	stillFails := failsByCause && w.isFailing()
	if stillFails && refunds && s.follows(refundsMatchTheirCrash) && s.afterFailure(w) == nil {
		s.decideEpisodeAnew(w, w.rec.FirstCause.GetText()) // A refund has given it a restart to use.
	}
	r := s.roleInWorldLikeJob(rec)
	if r == nil || !refunds || r.job.hasEnded() {
		return
	}
	s.refundJobRestarts(r.job, gpu, isResult)
	if c := r.job.rec.FirstCause; isResult(c) {
		s.blameHostForJob(r, rec, explainedByGPU(c, gpu))
	}
}

// crashOfRankWithGPU returns the latest crash since sinceNs of the independent rank whose GPU has
// an Xid. A later crash of its neighbour must not take the refund. It returns nil if there is no
// such crash. w may be nil.
func (s *State) crashOfRankWithGPU(w *world, gpu *musterv1.Cause, sinceNs int64) *musterv1.Cause {
	isXid := gpu.Gpu.Xid != 0
	if w == nil || !isXid || !s.follows(refundsMatchTheirCrash) || !s.areIndependent(w.rec) {
		return nil
	}
	causes := append(slices.Clip(w.rec.EarlierCauses), w.rec.FirstCause)
	for _, c := range slices.Backward(causes) {
		isRecentCrash := mayFollowPeer(c, nil) && c.AtNs >= sinceNs
		if isRecentCrash && c.Machine == gpu.Machine && s.hasDevice(w, c.Rank, gpu) {
			return c
		}
	}
	return nil
}

// hasDevice reports whether a rank has the GPU of a cause. Ranks take the GPUs of a place in order.
func (s *State) hasDevice(w *world, rank uint32, gpu *musterv1.Cause) bool {
	p, isPlaced := w.places.Get(placeOf(w.rec, rank))
	if !isPlaced || s.hostAt(p.Host).name != gpu.Machine {
		return false
	}
	from, to := RanksOf(w.rec, p.Place)
	i := slices.Index(p.Devices, gpu.Gpu.Device)
	return i >= 0 && i*int(to-from)/len(p.Devices) == int(rank-from)
}

// firstNumberExplained returns the least Cause.number that the fault of a GPU can explain.
//
// A fault without an Xid comes from a poll, which may lag behind many crashes. An Xid comes from
// the driver's log, which does not lag. So it explains only the latest crash of a world and of its
// job.
func (s *State) firstNumberExplained(rec *musterv1.WorldRecord, gpu *musterv1.Cause) uint64 {
	if gpu.Gpu.Xid == 0 {
		return 0
	}
	var ofJob []*musterv1.Cause
	if r := s.roleInWorldLikeJob(rec); r != nil {
		for _, failure := range r.job.rec.Failures {
			ofJob = append(ofJob, failure.Cause)
		}
		ofJob = append(ofJob, r.job.rec.FirstCause)
	}
	ofWorld := append(slices.Clip(rec.EarlierCauses), rec.FirstCause)
	return max(s.numberAfterOlderCrashes(rec, ofJob, gpu), s.numberAfterOlderCrashes(rec, ofWorld, gpu))
}

// numberAfterOlderCrashes returns the least number that excludes all crashes among causes but the
// latest, or 0 if there is no crash. It considers the crashes that the GPU could explain. The
// causes are listed oldest first, and may be nil.
func (s *State) numberAfterOlderCrashes(
	rec *musterv1.WorldRecord, causes []*musterv1.Cause, gpu *musterv1.Cause,
) uint64 {
	var afterOlder, latest uint64
	for _, c := range causes {
		isCrash := mayFollowPeer(c, nil) || isGPUAtFault(c)
		if isCrash && s.mayDependOnGPU(rec, c, gpu) && c.Number > latest {
			afterOlder = latest + 1 // latest is still the crash before c, or 0
			latest = c.Number
		}
	}
	return afterOlder
}

// mayDependOnGPU reports whether a GPU of the world rec can have brought down the rank of cause c.
// If the ranks of that world are independent, the rank must have run on the GPU's host.
func (s *State) mayDependOnGPU(rec *musterv1.WorldRecord, c, gpu *musterv1.Cause) bool {
	return c.Machine == gpu.Machine || !s.areIndependent(rec)
}

// explainEarlierCause corrects the i-th earlier cause of a world by the fault of a GPU (row 16).
// With refunds, the world also gets its restart back, and its pause ends. w is nil if the world has
// ended.
func (s *State) explainEarlierCause(w *world, rec *musterv1.WorldRecord, i int, gpu *musterv1.Cause, refunds bool) {
	old := rec.EarlierCauses[i]
	corrected := explainedByGPU(old, gpu)
	s.updateWorldRecord(rec.Generation, func(rec *musterv1.WorldRecord) {
		rec.EarlierCauses[i] = corrected
		if refunds && !isInheritedCause(rec, old) {
			s.uncountRestart(old, &rec.Restarts, &rec.Counted)
		}
		rec.Condition = withCorrectedReason(rec.Condition, old, corrected)
	})
	if refunds {
		s.withdrawBlameFromHost(rec.World, old)
		s.endPauseNow(w)
		s.renewTimeLimit(w, corrected)
	}
}

// explainFirstCause corrects the first cause of a world by the fault of a GPU. If the world has
// ended (w is nil), or if the program stays at fault, it rewrites the cause and the reasons. It
// also corrects what the job of an ended world has counted.
func (s *State) explainFirstCause(w *world, rec *musterv1.WorldRecord, gpu *musterv1.Cause) {
	old := rec.FirstCause
	corrected := explainedByGPU(old, gpu)
	if isGPUAtFault(gpu) {
		s.withdrawBlameFromHost(rec.World, old)
	}
	if w != nil && isGPUAtFault(gpu) {
		s.correctCause(w, nil, corrected)
		return
	}
	s.updateWorldRecord(rec.Generation, func(rec *musterv1.WorldRecord) {
		rec.FirstCause = corrected
		rec.End = withCorrectedReason(rec.End, old, corrected)
		rec.Condition = withCorrectedReason(rec.Condition, old, corrected)
	})
	if w == nil && isProgramAtFault(old) && !isProgramAtFault(corrected) {
		s.excuseEndedPart(rec)
	}
}

// noteGPUsLeftInTrouble records w as the last user of the GPUs of a place that it gives up, if it
// does so in trouble. A fault of those GPUs that arrives late then still finds the world.
func (s *State) noteGPUsLeftInTrouble(w *world, p *musterv1.PlaceRecord, h *host) {
	if len(h.rec.Gpus) == 0 || len(p.Devices) == 0 {
		return
	}
	leavesInTrouble := w.rec.InTrouble || w.rec.Dismissed || w.rec.FirstCause.GetMachine() != "" || isStall(w.rec.FirstCause)
	if !leavesInTrouble {
		return
	}
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		for _, g := range rec.Gpus {
			if slices.Contains(p.Devices, g.Gpu.Device) {
				g.LeftBy, g.LeftNs = w.rec.Generation, s.core.ClockNs
			}
		}
	})
}

// refundJobRestarts returns the restarts that a job has used for the fault of a GPU (row 17). It
// then corrects the job's living worlds, and ends the pause that those restarts have given them.
func (s *State) refundJobRestarts(j *job, gpu *musterv1.Cause, isResult func(*musterv1.Cause) bool) {
	jobWasCharged := false
	for i, failure := range j.rec.Failures {
		failedWorld := s.latestRecord(failure.World)
		if failedWorld == nil || !isResult(failure.Cause) {
			continue
		}
		jobWasCharged = true
		r := s.roleInWorldLikeJob(failedWorld)
		roleHasPast := r != nil && r.job == j && r.progress().Past != nil
		s.updateJob(j, func(rec *musterv1.JobRecord) {
			rec.Failures[i].Cause = explainedByGPU(failure.Cause, gpu)
			if roleHasPast {
				past := rec.Roles[r.index].Past
				s.uncountRestart(failure.Cause, &past.Restarts, &past.Counted)
			}
			renewTimeOfRoles(rec, gpu)
		})
	}
	for _, peer := range j.worlds() {
		s.refundRestarts(peer, isResult)
		if peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
			s.correctCause(peer, nil, explainedByGPU(peer.rec.FirstCause, gpu))
		}
		if jobWasCharged {
			s.endPauseNow(peer)
			s.renewTimeLimit(peer, gpu)
		}
	}
}

// endPauseNow lets the pause of w end at the present time, if it has one. w may be nil.
func (s *State) endPauseNow(w *world) {
	if w != nil && w.rec.PausedUntilNs > s.core.ClockNs {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.PausedUntilNs = nonZero(s.core.ClockNs) })
		s.armTimer(TimerPause, w.rec)
	}
}
