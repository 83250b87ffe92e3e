package fsm_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// TestRestore_SkipsNumbers checks the generation of the first world after a restore. The last
// generation in the file is 1.
func TestRestore_SkipsNumbers(t *testing.T) {
	const day = 24 * time.Hour
	savedAt := time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC)
	newCluster := func(version uint32) *restoring {
		r := &restoring{Machine: fsmtest.NewMachine()}
		r.AheadMs = savedAt.UnixMilli()
		start := fsmtest.TermStart(nil)
		start.MachineVersion = version
		r.StartTerm(start)
		return r
	}
	saved := newCluster(3)
	saved.create("saved", 1)
	saved.save(t)
	nextAfterRestore := func(r *restoring, age time.Duration) uint64 {
		t.Helper()
		r.trailer = saved.trailer
		begin := &musterv1.RestoreBegin{
			Meta: r.meta(), RestoreId: []byte("id"), Header: saved.header, UnixMicros: uint64(savedAt.Add(age).UnixMicro()),
		}
		require.Nil(t, r.Apply(&musterv1.Command{Body: &musterv1.Command_RestoreBegin{RestoreBegin: begin}})[0].Body)
		require.Nil(t, r.chunk("id", 1, saved.records).Body)
		require.NotNil(t, r.commit("id").GetRestore())
		r.create("next", 1)
		require.NoError(t, r.State.Check())
		return r.State.Generation("next")
	}

	for age, want := range map[time.Duration]uint64{
		-time.Hour:              1_002,
		0:                       1_002,
		time.Hour:               361_002,
		time.Hour + time.Second: 361_102,
		99 * day:                855_361_002,
		300*day + time.Second:   1_102,
	} {
		require.Equal(t, want, nextAfterRestore(newCluster(fsm.MachineVersion), age), "a new cluster, %v after the save", age)
	}

	running := newCluster(fsm.MachineVersion)
	require.EqualValues(t, 361_002, nextAfterRestore(running, time.Hour))
	require.EqualValues(t, 362_003, nextAfterRestore(running, time.Second), "its own numbers count too")

	require.EqualValues(t, 2, nextAfterRestore(newCluster(3), time.Hour), "older rules leave no gap")
}
