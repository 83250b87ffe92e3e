package logs

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// inGap returns a run whose disk has refused writes for long.
func inGap(t *testing.T) (*Tracker, *client.Rank, *tracked) {
	logs := Store{Dir: t.TempDir()}
	k := idleTracker(logs)
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1, ClusterId: "c", Created: 5}
	rank := &client.Rank{Number: 7, Order: order}
	path, _, err := logs.Open(rank.Order)
	require.NoError(t, err)
	marks, err := binary.Append(nil, binary.LittleEndian, []int64{0, 1000})
	require.NoError(t, errors.Join(err, os.WriteFile(path, []byte("first\nmid"), 0o600), os.Chmod(path, 0o600|keeper.GapMode),
		os.WriteFile(keeper.TimesOf(path), marks, 0o600)))
	k.Track(rank, 0)
	return k, rank, k.trackedRun(7)
}

func TestGap_OfARunningRank(t *testing.T) {
	k, rank, run := inGap(t)
	const shown = "first\nmid" + keeper.GapNote
	require.Equal(t, shown, string(k.tailOf(run, 1000).GetData()))
	require.Equal(t, shown, k.LastLines(rank, keeper.Status{}), "its keeper was killed")
	last, err := k.Query(&musterv1.OutputQuery{Run: run.run, LastLines: new(uint32(1))})
	require.NoError(t, err)
	require.Equal(t, keeper.GapNote[1:], string(last.Excerpt.Data))
	around, err := k.Query(&musterv1.OutputQuery{Run: run.run, UntilUnixMs: 60_000})
	require.NoError(t, err)
	require.Equal(t, shown, string(around.Excerpt.Data))
	require.Equal(t, []int64{1000, 1000, 60_000 - gapLeadMs}, around.Excerpt.UnixMs)

	ctx, cancel := context.WithCancel(t.Context())
	var out buffer
	done := make(chan error)
	go func() { done <- Copy(ctx, &out, run.path, -1, true) }()
	require.Eventually(t, func() bool { return out.String() == shown }, patience, 5*time.Millisecond)
	log, err := os.OpenFile(run.path, os.O_WRONLY|os.O_APPEND, 0)
	require.NoError(t, err)
	defer log.Close()
	_, _ = log.WriteString(keeper.GapNote)
	require.NoError(t, log.Chmod(0o600))
	_, _ = log.WriteString("last\n")
	cancel()
	require.NoError(t, <-done)
	require.Equal(t, shown+"last\n", out.String(), "a follower gets the note once")
}

func TestGap_LastLines(t *testing.T) {
	const failure, note = "write /logs/0.log: no space left on device", "[muster: the log is incomplete: no space left on device]\n"
	k, rank, run := inGap(t)
	rest := keeper.GapNote + strings.Repeat("line\n", 1000) + "the reason\n"
	lines := k.LastLines(rank, keeper.Status{LogError: failure, Unwritten: &keeper.Unwritten{Offset: 9, Data: []byte(rest)}})
	require.Equal(t, note+strings.Repeat("line\n", lastLines-2)+"the reason\n", lines)
	require.Equal(t, "first\nmid"+rest, string(k.tailOf(run, 16<<10).GetData()))

	require.NoError(t, os.Chmod(run.path, 0o600))
	require.Equal(t, "first\nmid\n"+note, k.LastLines(rank, keeper.Status{LogError: failure}), "an older keeper")
}

// The directory of the second run was deleted, and its keeper has made the log again.
func TestLogs_DirectoryIsMadeAgain(t *testing.T) {
	k, rank, run := inGap(t)
	logs := k.output.(Store)
	run.run.Serial = 2
	require.NoError(t, errors.Join(os.RemoveAll(logs.Dir), os.MkdirAll(filepath.Dir(run.path), 0o700),
		os.WriteFile(run.path, []byte("x"), 0o600)))
	generation, err := logs.Latest("w", 0)
	require.NoError(t, err)
	var out bytes.Buffer
	require.NoError(t, Copy(t.Context(), &out, logs.Path("w", generation, 0), -1, false))
	require.Equal(t, "x", out.String())

	run.sent.Store(1)
	k.End(rank)
	require.EqualValues(t, 2, serialOf(run.path))
	require.EqualValues(t, 5, readCreated(filepath.Join(filepath.Dir(run.path), createdFile)).Created)
}
