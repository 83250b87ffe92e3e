package fsm_test

import (
	"bytes"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// In a new cluster, restored worlds have started before its clock did.
func TestRestore_PreemptionStillSparesTheMostWork(t *testing.T) {
	s := &script{present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}, saved: map[string]*file{}}
	onNewCluster := func(lines ...string) (last string) {
		s.Machine = fsmtest.NewMachine()
		s.Manual = true
		for _, line := range lines {
			out, err := s.line(line)
			require.NoError(t, err, line)
			last = out
		}
		return last
	}
	const victim = " exec port=7000 restart=all preemptible"
	onNewCluster("term", "join host:a slots=4", "upsert old shape=1"+victim, "obey",
		"at 100h", "upsert wide shape=3"+victim, "obey", "at 102h", "tick", "save A")
	worlds := onNewCluster("term", "at 5s", "tick", "restore A", "upsert urgent shape=1 exec priority=1", "worlds")
	require.Contains(t, worlds, "old Live")
	require.NotContains(t, worlds, "wide Live")
}

func TestUsage_StaysLoadableAfterAnExtremeWallClock(t *testing.T) {
	s := &script{present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}, saved: map[string]*file{}}
	s.Machine = fsmtest.NewMachine()
	s.Manual = true
	run := func(lines ...string) {
		for _, line := range lines {
			_, err := s.line(line)
			require.NoError(t, err, line)
		}
	}
	run("term", "join host:a slots=1", "upsert w shape=1 exec port=7000", "obey", "at 1h")
	s.AheadMs = math.MaxInt64 - 2*time.Hour.Milliseconds() + 1 // The wall clock overflows at 2h.
	run("tick", "at 2h", "tick")
	s.AheadMs = 0
	run("tick")
	file, err := fsmtest.Encode(s.State)
	require.NoError(t, err)
	_, err = fsm.Decode(bytes.NewReader(file))
	require.NoError(t, err)
}
