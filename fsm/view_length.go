package fsm

import (
	"math"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// The length of a world is how long it may keep its hosts. The scheduler plans with it, and sbatch
// sizes a job with it. It is the sum of:
//
//   - the rest of its time limit,
//   - the pauses before the restarts that it has left, as far as it keeps its hosts through them,
//   - its grace and the stop margin.

// mostPausesNs bounds the pauses that are expected of a world, so that sums do not overflow.
const mostPausesNs = int64(365 * 24 * time.Hour)

// Takes reports whether a world may start on the host at a time, and keep it for some length. It
// reads only Open and BackfillEndNs.
func (h *PoolHost) Takes(startNs, lengthNs int64) bool {
	return h.Open || endsInTime(startNs, lengthNs, h.BackfillEndNs)
}

// LengthOf returns how long a world with some time limit may keep its hosts, from the start of its
// present or next run. Without a limit, that is math.MaxInt64.
func LengthOf(rec *musterv1.WorldRecord, limitNs int64, settings *musterv1.Settings) int64 {
	if limitNs == 0 {
		return math.MaxInt64
	}
	pausesNs := restartPausesOf(rec)
	// With max-grace, a world keeps its hosts through only so much of its pauses.
	if maxGraceNs, ok := MaxGrace(settings); ok && !OnlyReserved(rec.Spec) {
		allowedNs := PausesLeft(rec, maxGraceNs, limitNs)
		if rec.IdleSinceNs != 0 && rec.PausedUntilNs != 0 { // the present pause counts too
			allowedNs -= rec.PausedUntilNs - rec.IdleSinceNs
		}
		pausesNs = min(pausesNs, max(allowedNs, 0))
	}
	runNs := max(limitNs-rec.RanNs, 0)
	stopNs := GrantedGrace(rec, settings) + settings.GetStopMarginNs()
	return runNs + min(pausesNs, mostPausesNs) + stopNs
}

// restartPausesOf returns the sum of the pauses before all restarts that a world has left. Each
// pause is twice as long as the last, up to the maximum of the restart policy.
func restartPausesOf(rec *musterv1.WorldRecord) (sumNs int64) {
	policy := rec.Spec.GetRestart()
	restartsLeft := int64(policy.GetMaxRestarts() - min(rec.Restarts, policy.GetMaxRestarts()))
	pauseNs, maxPauseNs := policy.GetPauseNs(), policy.GetMaxPauseNs()
	if rec.Restarts > 0 {
		pauseNs = max(pauseNs, min(2*rec.PauseNs, maxPauseNs))
	}
	for ; restartsLeft > 0 && pauseNs > 0 && pauseNs < maxPauseNs; restartsLeft-- {
		sumNs += pauseNs
		pauseNs = min(2*pauseNs, maxPauseNs)
	}
	if pauseNs > 0 { // all further pauses are equal
		sumNs += min(restartsLeft, mostPausesNs/pauseNs+1) * pauseNs
	}
	return sumNs
}
