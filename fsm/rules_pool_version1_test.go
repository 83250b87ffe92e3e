package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// An edited file of version 2 can say that a pass over the waiting worlds is unfinished. Only rules
// of version 1 have the counts that such a pass needs.
func TestPlacementTimer_OnlyUnderVersion1(t *testing.T) {
	for version, isSet := range map[uint32]bool{1: true, version2: false} {
		s := New()
		s.core.MachineVersion, s.core.PlaceFrom = version, 1
		s.addWorld("w", 1, newWorld())
		_, ok := s.Deadline(Timer{Kind: TimerPlacement, ID: 1})
		require.Equal(t, isSet, ok, "version %d", version)
	}
}

// An edited file can give a pause to a world that awaits its creation. It has nothing to start.
func TestPauseTimer_NeedsASpec(t *testing.T) {
	for version, isSet := range map[uint32]bool{version2: true, pauseNeedsSpec: false} {
		s := New()
		s.core.MachineVersion = version
		_, ok := worldTimerOf(TimerPause).deadline(s, &musterv1.WorldRecord{PausedUntilNs: 1})
		require.Equal(t, isSet, ok, "version %d", version)
	}
}

// An edited file can say since when a rank has completed in any world, also in one that awaits its
// creation. Without finish_within, the other ranks need not follow in time.
func TestFinishDeadline_NeedsALimit(t *testing.T) {
	for version, isSet := range map[uint32]bool{version3: true, finishNeedsLimit: false} {
		s := New()
		s.core.MachineVersion = version
		for _, spec := range []*musterv1.WorldSpec{nil, {World: "w"}} {
			_, ok := s.finishDeadline(&musterv1.WorldRecord{Spec: spec, CompletedSinceNs: 1})
			require.Equal(t, isSet, ok, "version %d, spec %v", version, spec)
		}
	}
}
