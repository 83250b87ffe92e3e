package workload

import musterv1 "muster/proto/muster/v1"

// The situations of elastic worlds.
const (
	WorldShrank Situation = "an elastic world ran with fewer ranks"
	WorldGrew   Situation = "an elastic world grew"
)

// elastic gives a range of sizes to a world that restarts all ranks. Its shape is the minimum.
func (d dice) elastic(j job) {
	j.ProcsPerHost = drawOne[uint32](d, 1, 1, 2)
	least := j.ProcsPerHost * d.between(1, 2)
	j.Shape.Dims[0] = least
	j.Elastic = &musterv1.Elastic{MinProcs: least, MaxProcs: least + j.ProcsPerHost*d.between(1, 4), GrowAfterNs: int64(d.seconds(2, 10))}
}

// checkSize checks that a run has a size that its world may have, and that includes its rank.
func (h *poolHistory) checkSize(run Run) {
	j := h.jobs[run.World]
	if e := j.GetElastic(); e != nil {
		if run.Size < e.MinProcs || run.Size > e.MaxProcs || run.Size%j.ProcsPerHost != 0 || run.Rank >= run.Size {
			h.failRun(Size, run.From, run, run, "%v has the size %d, outside of the range of its world", run, run.Size)
		}
	}
}

// checkSameSize checks that the ranks of an attempt agree on its size. After a restore, the number
// of an attempt can occur again.
func (h *poolHistory) checkSameSize(earlier, run Run) {
	sameAttempt := earlier.World == run.World && earlier.Generation == run.Generation && earlier.Attempt == run.Attempt
	if sameAttempt && earlier.Size != run.Size && !h.record.restoredDuring(h.lifeUntil(run.World, run.From)) {
		h.failRun(Size, run.From, run, earlier, "%v has the size %d, but %v has %d", run, run.Size, earlier, earlier.Size)
	}
}
