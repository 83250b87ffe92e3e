package logs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/series"
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
	"muster/transport/client"
)

func idleTracker(logs Store) *Tracker { return NewTracker(logs, func(uint64) bool { return false }) }

// TestRunLog queries a log that was rotated twice, before and after the next run sets it aside.
func TestRunLog(t *testing.T) {
	logs := Store{Dir: t.TempDir()}
	k := idleTracker(logs)
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1, ClusterId: "c"}
	path, _, err := logs.Open(order)
	require.NoError(t, err)
	write := func(path, text string, marks ...int64) {
		encoded, err := binary.Append(nil, binary.LittleEndian, marks)
		require.NoError(t, errors.Join(err, os.WriteFile(path, []byte(text), 0o600), os.WriteFile(keeper.TimesOf(path), encoded, 0o600)))
	}
	write(keeper.RotatedLog(path), "a\nb\nc", 100, 10, 102, 20)
	write(path, "c\nd\n", 105, 30, 107, 40)
	for range 2 {
		for q, want := range map[*musterv1.OutputQuery]string{
			{}:                          "100 a\nb\ncc\nd\n []",
			{Offset: 106}:               "106 \nd\n []",
			{Offset: math.MaxInt64}:     "109  []",
			{LastLines: new(uint32(0))}: "109  []",
			{LastLines: new(uint32(2))}: "104 cc\nd\n []",
			{UntilUnixMs: 35}:           "100 a\nb\ncc\n [10 20 30]",
			{UntilUnixMs: 5}:            "100  []",
		} {
			q.Run = &musterv1.OutputRun{World: "w", Generation: 1, ClusterId: "c", Serial: 1}
			got, err := k.Query(q)
			require.NoError(t, err)
			require.Equal(t, want, fmt.Sprintf("%d %s %v", got.Excerpt.Offset, got.Excerpt.Data, got.Excerpt.UnixMs), "%v", q)
		}
		_, _, err = logs.Open(order)
		require.NoError(t, err)
	}
	require.NoError(t, os.Symlink("/etc/passwd", path))
	require.Empty(t, logs.LastLines(order))
	for run, want := range map[*musterv1.OutputRun]string{
		{World: ".."}:                      "malformed",
		{World: "w", ClusterId: "c/../.."}: "malformed",
		{World: "w", Generation: 1, ClusterId: "c", Serial: 2}: "symbolic links",
		{World: "w", Generation: 1, ClusterId: "c", Serial: 3}: "no longer has",
	} {
		_, err := k.Query(&musterv1.OutputQuery{Run: run})
		require.ErrorContains(t, err, want)
	}
}

// TestRecent_KeepsTheEnd: offsets count all output, and memory is bounded.
func TestRecent_KeepsTheEnd(t *testing.T) {
	var r Recent
	var all []byte
	for i, n := range []int{0, 1, 100, bounds.MaxTail - 1, bounds.MaxTail - 1, 7, 5 * bounds.MaxTail, 3} {
		part := []byte(strings.Repeat(fmt.Sprint(i), n))
		_, _ = r.Write(part)
		all = append(all, part...)
		e, err := r.log().readMarked(0, int64(len(all)))
		require.NoError(t, err)
		require.Equal(t, string(all[e.Offset:]), string(e.Data))
		require.GreaterOrEqual(t, len(e.Data), min(len(all), bounds.MaxTail))
		require.Less(t, len(r.data), 2*bounds.MaxTail)
	}
}

// TestOutput_OfTheThirdRun: the logs of the first two runs were deleted.
func TestOutput_OfTheThirdRun(t *testing.T) {
	k := NewTracker(Store{Dir: t.TempDir()}, func(order uint64) bool { return order == 7 })
	third := &tracked{run: &musterv1.OutputRun{World: "w", Order: 7, Serial: 3}, series: series.New(7)}
	third.path, _ = k.pathOf(third.run)
	require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(third.path), 0o700), os.WriteFile(third.path, nil, 0o600)))

	k.tracked = map[uint64]*tracked{7: third}
	k.renaming.Lock() // a silent rank ends without opening its log
	k.End(&client.Rank{Number: 7})
	k.renaming.Unlock()
	require.Empty(t, k.tracked)

	require.NoError(t, os.WriteFile(third.path, []byte("text"), 0o600))
	require.Equal(t, "text", string(k.tailOf(third, 10).GetData()))
	require.NoError(t, errors.Join(os.Rename(third.path, earlierLog(third.path, 3)), os.WriteFile(third.path, nil, 0o600)))
	require.False(t, third.isSilent(), "the empty log is that of the next run")
}
