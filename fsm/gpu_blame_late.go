package fsm

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A program may crash before its host learns of the fault of its GPU. By then the world may have
// restarted, moved or ended.

// noteLeaver stores that w gives up the GPUs of a place, if it does so in trouble.
func (s *State) noteLeaver(w *world, p *musterv1.PlaceRecord, h *host) {
	if len(h.rec.Gpus) == 0 || len(p.Devices) == 0 || !w.rec.InTrouble && !w.rec.Dismissed && w.rec.FirstCause.GetMachine() == "" {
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

// recordOfGeneration returns a living or ended world; nil if it is forgotten.
func (s *State) recordOfGeneration(generation uint64) *musterv1.WorldRecord {
	if w := s.byGeneration[generation]; w != nil {
		return w.rec
	}
	if i := s.endedIndex(generation); i >= 0 {
		return s.ended[i]
	}
	return nil
}

// blameGPULate corrects the failures of a world and its job since some time.
func (s *State) blameGPULate(generation uint64, gpu *musterv1.Cause, sinceNs int64) {
	w, rec := s.byGeneration[generation], s.recordOfGeneration(generation)
	if w != nil {
		gpu = proto.CloneOf(s.chargeable(w, gpu))
		gpu.Rank = s.firstRankOn(w, s.pool.byName[gpu.Machine])
	}
	first := s.firstExplained(rec, gpu)
	isResult := func(c *musterv1.Cause) bool {
		isStopping := w != nil && c == rec.FirstCause
		if c.GetGpu() != nil && !isVerdict(gpu.Gpu) && !isStopping { // the log has explained it in time
			return false
		}
		return c.GetAtNs() >= sinceNs && c.GetNumber() >= first && explainedBy(c, gpu) != c &&
			(c.Machine == gpu.Machine || !s.areIndependent(rec))
	}
	isFree := isOfGPU(gpu) && !s.isOfKeptGPU(gpu)
	for i, c := range rec.EarlierCauses {
		if !isResult(c) {
			continue
		}
		s.updateRecord(generation, func(rec *musterv1.WorldRecord) {
			if rec.EarlierCauses[i] = explainedBy(c, gpu); isFree && c.Number > rec.Created {
				uncount(&rec.Restarts, &rec.Counted)
			}
			rec.Condition = reworded(rec.Condition, c, rec.EarlierCauses[i])
		})
		if isFree {
			s.clearHost(rec, c)
			s.cutPause(w)
		}
	}
	if c := rec.FirstCause; isResult(c) {
		now := explainedBy(c, gpu)
		if isOfGPU(gpu) {
			s.clearHost(rec, c)
		}
		if w != nil && isOfGPU(gpu) {
			s.correctCause(w, nil, now)
		} else {
			s.updateRecord(generation, func(rec *musterv1.WorldRecord) {
				rec.FirstCause, rec.End, rec.Condition = now, reworded(rec.End, c, now), reworded(rec.Condition, c, now)
			})
		}
	}
	if r := s.sharingRole(rec); r != nil && isFree && !r.job.hasEnded() {
		s.refundJob(r.job, gpu, isResult)
		if c := r.job.rec.FirstCause; isResult(c) {
			s.blameJobOnHost(r, &world{rec: rec}, explainedBy(c, gpu))
		}
	}
}

// firstExplained returns the least Cause.number that a fault explains. A poll may lag behind many
// crashes. The log does not, so its record explains only the latest of a world and of its job.
func (s *State) firstExplained(rec *musterv1.WorldRecord, gpu *musterv1.Cause) (first uint64) {
	var ofJob []*musterv1.Cause
	if r := s.sharingRole(rec); r != nil {
		for _, f := range r.job.rec.Failures {
			ofJob = append(ofJob, f.Cause)
		}
		ofJob = append(ofJob, r.job.rec.FirstCause)
	}
	for _, causes := range [][]*musterv1.Cause{ofJob, append(slices.Clip(rec.EarlierCauses), rec.FirstCause)} {
		var latest uint64
		for _, c := range causes {
			isCrash := (mayFollowPeer(c, nil) || isOfGPU(c)) && (c.Machine == gpu.Machine || !s.areIndependent(rec))
			if gpu.Gpu.Xid != 0 && isCrash && c.Number > latest {
				first, latest = max(first, latest+1), c.Number
			}
		}
	}
	return first
}

// reworded returns a condition, which may be nil, with the text of a corrected cause.
func reworded(c *musterv1.Condition, was, now *musterv1.Cause) *musterv1.Condition {
	if c = proto.CloneOf(c); c != nil && !strings.Contains(c.Reason, now.Text) {
		c.Reason = clip(strings.Replace(c.Reason, was.Text, now.Text, 1))
	}
	return c
}

// refundJob takes back the restarts that a job and its worlds have used for the fault of a GPU.
func (s *State) refundJob(j *job, gpu *musterv1.Cause, isResult func(*musterv1.Cause) bool) {
	wasCharged := false
	for i, f := range j.rec.Failures {
		if w := s.latestRecord(f.World); w != nil && isResult(f.Cause) {
			r := s.sharingRole(w)
			wasCharged = true
			s.updateJob(j, func(rec *musterv1.JobRecord) {
				if rec.Failures[i].Cause = explainedBy(f.Cause, gpu); r != nil && r.job == j && r.progress().Past != nil {
					uncount(&rec.Roles[r.index].Past.Restarts, &rec.Roles[r.index].Past.Counted)
				}
			})
		}
	}
	for _, peer := range j.worlds() {
		if s.refund(peer, isResult); peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
			s.correctCause(peer, nil, explainedBy(peer.rec.FirstCause, gpu))
		}
		if wasCharged {
			s.cutPause(peer)
		}
	}
}

// uncount takes back the last restart that has counted.
func uncount(restarts *uint32, counted *[]*musterv1.CountedRestart) {
	*restarts, *counted = max(*restarts, 1)-1, (*counted)[:max(0, len(*counted)-1)]
}

// cutPause ends the pause of w now, if it has one. w may be nil.
func (s *State) cutPause(w *world) {
	if w != nil && w.rec.PausedUntilNs > s.core.ClockNs {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.PausedUntilNs = nonZero(s.core.ClockNs) })
		s.armTimer(TimerPause, w.rec)
	}
}
