package fsm

import (
	"time"

	musterv1 "muster/proto/muster/v1"
)

// The number of a job is its generation, and people put it into the names of logs and checkpoints.
// So a restored state must not draw the generations again that were drawn since the save.
//
// A new cluster cannot know how many those were, nor whether the same file was restored before.
// Only the wall clock distinguishes two such restores. So the gap grows with the age of the file,
// faster than a cluster creates worlds on average. After an hour it is 361,000 generations.
//
// rules_log_restore_numbers_test.go shows the gaps.

const (
	// minGenerationGap is skipped even if the leader's wall clock is behind that of the file.
	minGenerationGap = 1000
	// msPerGeneration is the age of a file for which one more generation is skipped.
	msPerGeneration = 10
	// gapPeriodMs is the age at which the gap begins to grow anew, so that it has at most nine digits.
	// With an upper limit instead, all restores of an old file would leave the same gap.
	gapPeriodMs = int64(100 * 24 * time.Hour / time.Millisecond)
)

// skipGenerations raises the last generation in the core record of a file that is being restored.
// unixMicros is the leader's wall clock.
func (s *State) skipGenerations(file *musterv1.CoreRecord, unixMicros uint64) {
	if !s.follows(restoresSkipNumbers) {
		return
	}
	seed := seedNumber(unixMicros)
	nowMs := int64(seed / 1000)
	savedMs := min(max(file.WallMs, 0), nowMs)
	drawnSinceSave := uint64((nowMs - savedMs) % gapPeriodMs / msPerGeneration)
	afterGap := max(file.Generation+drawnSinceSave, s.core.Generation) + minGenerationGap

	// No generation may exceed the state's number, which a restore raises to at least the seed.
	file.Generation = max(file.Generation, min(afterGap, seed))
}
