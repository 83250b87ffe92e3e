package logs

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/series"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

var firstSeconds = &musterv1.SeriesAxis{FromUnixMs: 1000, IntervalMs: 1000, Points: 10}

// recordSeconds tracks a run of the world "w", and stores readings whose memory is their second.
func recordSeconds(k *Tracker, seconds ...int64) *tracked {
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1, ClusterId: logCluster}
	k.Track(&client.Rank{Number: 7, Order: order}, 0)
	for _, second := range seconds {
		k.Record(7, series.Reading{At: time.Unix(second, 0), MemoryBytes: float64(second)})
		k.StoreSeries()
	}
	return k.trackedRun(7)
}

func TestSeries_LivesAsLongAsItsLog(t *testing.T) {
	c := newCleaned(t, 1)
	log := c.write("w", 1, 0, "x", 0)
	recordSeconds(idleTracker(c.logs), 1, 2, 3)
	run := recordSeconds(idleTracker(c.logs), 5, 6).run // under the next agent
	for range 2 {
		got, err := c.tracker.Series(run, firstSeconds)
		require.NoError(t, err)
		require.Equal(t, []float32{2, 3, series.None, series.None, 6}, got.Kinds[musterv1.Curve_KIND_MEMORY-1].Means)
		c.write("w", 1, 0, "the next run", 0)
		require.NoFileExists(t, seriesOf(log))
	}
	require.True(t, c.CleanNow(t.Context()))
	require.Empty(t, c.left())
	_, err := c.tracker.Series(run, firstSeconds)
	require.ErrorContains(t, err, "deleted")
}

func TestSeries_OfAShortRunCostsNothing(t *testing.T) {
	c := newCleaned(t, 0)
	c.write("w", 1, 0, "", 0)
	short := recordSeconds(idleTracker(c.logs), 1, 2)
	require.Equal(t, []string{"w/1.C/0.log"}, c.left())
	require.Nil(t, short.emptyTail())
	got, err := c.tracker.Series(short.run, firstSeconds)
	require.NoError(t, err)
	require.Empty(t, got.Kinds)
}

func TestSeries_OfASilentRunIsAnnouncedOnce(t *testing.T) {
	c := newCleaned(t, 0)
	c.write("w", 1, 0, "", 0)
	silent := recordSeconds(c.tracker, 1, 2, 3)
	var batch tailBatch
	for range 2 {
		c.tracker.addTail(&batch, silent)
		require.Len(t, batch.tails, 1)
		batch.confirmations[0]()
	}
}

func TestSeries_FollowsNoLink(t *testing.T) {
	c, target := newCleaned(t, 0), filepath.Join(t.TempDir(), "target")
	require.NoError(t, os.Symlink(target, seriesOf(c.write("w", 1, 0, "", 0))))
	run := recordSeconds(idleTracker(c.logs), 1, 2, 3).run
	require.NoFileExists(t, target)
	_, err := c.tracker.Series(run, firstSeconds)
	require.ErrorContains(t, err, "symbolic links")
}
