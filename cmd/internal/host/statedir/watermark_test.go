package statedir

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func orderOfCluster(cluster string, number uint64) *client.Rank {
	return &client.Rank{Number: number, Order: &musterv1.SpawnOrder{ClusterId: cluster}}
}

func TestWatermark_CoversTheOrdersOfEarlierBoots(t *testing.T) {
	dir := openStateDir(t)
	start := func(boot string) Watermark {
		dir.machine = bootedMachine{machine.Local(), boot, false}
		return dir.ReadWatermark()
	}
	w := start("first")
	require.NoError(t, w.Cover(orderOfCluster("a", 5), 5))
	require.NoError(t, w.Cover(orderOfCluster("a", 9), 12))
	w = start("first")
	require.False(t, w.MayHaveRun(orderOfCluster("a", 12)), "only the agent has ended, so no file is lost")
	for range 2 {
		w = start("second")
		require.True(t, w.MayHaveRun(orderOfCluster("a", 12)))
		require.False(t, w.MayHaveRun(orderOfCluster("a", 13)))
		require.False(t, w.MayHaveRun(orderOfCluster("b", 12)))
		require.NoError(t, w.Cover(orderOfCluster("a", 13), 13))
	}
	require.NoError(t, w.Cover(orderOfCluster("b", 2), 2))
	require.NoError(t, os.Remove(w.path))
	require.NoError(t, w.Cover(orderOfCluster("b", 3), 3))
	w = start("third")
	require.True(t, w.MayHaveRun(orderOfCluster("b", 3)))
	require.False(t, w.MayHaveRun(orderOfCluster("b", 4)))
}

func TestWatermark_WritesOnceForOrdersThatHaveArrived(t *testing.T) {
	dir := openStateDir(t)
	m := &bootedMachine{machine.Local(), "first", false}
	dir.machine = m
	w := dir.ReadWatermark()
	require.NoError(t, w.Cover(orderOfCluster("a", 1), 8))
	m.full = true
	require.NoError(t, w.Cover(orderOfCluster("a", 8), 10))
	require.Error(t, w.Cover(orderOfCluster("a", 9), 10))
	require.Error(t, w.Cover(orderOfCluster("a", 10), 10), "a write that has failed covers nothing")
}

// memoryMachine has a single file, under any path.
type memoryMachine struct {
	machine.Machine
	boot string
	file []byte
}

func (m *memoryMachine) Boot() string                    { return m.boot }
func (m *memoryMachine) ReadFile(string) ([]byte, error) { return m.file, nil }

func (m *memoryMachine) WriteFile(_ string, content []byte, _ machine.WriteMode) error {
	m.file = content
	return nil
}

// join returns the watermark of an agent that has joined the cluster "a" at a number.
func (m *memoryMachine) join(number uint64) *Watermark {
	w := (&Dir{path: "state", machine: m}).ReadWatermark()
	w.Repair(orderOfCluster("a", number+1), number)
	return &w
}

func requireCoversUpTo(t *testing.T, w *Watermark, last uint64, file []byte) {
	t.Helper()
	require.True(t, w.MayHaveRun(orderOfCluster("a", last)), "%q", file)
	require.False(t, w.MayHaveRun(orderOfCluster("a", last+1)), "%q", file)
}

func TestWatermark_DamageRepeatsNoRunAndFailsNoLaterOne(t *testing.T) {
	first := &memoryMachine{boot: "first"}
	require.NoError(t, first.join(0).Cover(orderOfCluster("a", 150), 150))
	sound := first.file
	check := func(file []byte, last uint64) {
		m := &memoryMachine{boot: "second", file: file}
		w := m.join(170)
		requireCoversUpTo(t, w, last, file)
		require.NoError(t, w.Cover(orderOfCluster("a", 171), 171))
		requireCoversUpTo(t, m.join(190), last, file)
	}
	check(sound, 150)
	for at := range sound {
		for bit := range 8 {
			flipped := slices.Clone(sound)
			flipped[at] ^= 1 << bit
			check(flipped, 170)
		}
		zeroed := slices.Clone(sound)
		clear(zeroed[at:min(at+8, len(sound))])
		check(zeroed, 170)
		check(sound[:at], 170)
	}
}

// TestWatermark_ServesEarlierReleases writes and reads the file as releases up to v1.4.0 do.
func TestWatermark_ServesEarlierReleases(t *testing.T) {
	for stored, last := range map[uint64]uint64{150: 150, 350: 170} {
		m := &memoryMachine{boot: "second", file: fmt.Appendf(nil, "first %20d %20d a\n", stored, 0)}
		w := m.join(170)
		requireCoversUpTo(t, w, last, m.file)
		require.NoError(t, w.Cover(orderOfCluster("a", 171), 171))
		var boot, cluster string
		var highest, earlier uint64
		_, err := fmt.Sscan(string(m.file), &boot, &highest, &earlier, &cluster)
		require.NoError(t, err)
		require.Equal(t, []any{"second", uint64(171), last, "a"}, []any{boot, highest, earlier, cluster})
	}
}
