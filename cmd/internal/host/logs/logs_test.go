package logs

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

const patience = need.Patience

func TestLastLinesOf(t *testing.T) {
	numbered := func(from, to int) string {
		var b strings.Builder
		for i := from; i < to; i++ {
			fmt.Fprintln(&b, "line", i)
		}
		return b.String()
	}
	long := strings.Repeat("x", 3000) + "\n"
	for _, c := range []struct {
		name, file, want string
	}{
		{"nothing", "", ""},
		{"one line", "a\n", "a\n"},
		{"one that is not ended", "a", "a"},
		{"twenty", numbered(0, 20), numbered(0, 20)},
		{"twenty-one", numbered(0, 21), numbered(1, 21)},
		{"last one is not ended", numbered(0, 20) + "end", numbered(1, 20) + "end"},
		{"lines cut by the byte limit", long + long, long},
		{"a long last line", "a\n" + strings.Repeat("y", 10000) + "\n", strings.Repeat("y", lastLineBytes-1) + "\n"},
		{"one line longer than the limit", strings.Repeat("y", 10000), strings.Repeat("y", lastLineBytes)},
		{"blank lines", "\na\n\n \r\n\n", "\na\n"},
		{"only blank lines", "\n\n", ""},
		{"a progress bar", "10 %\r20 %\r\nnext\r\n30 %\rError", "20 %\nnext\nError"},
		{"colours", "\x1b[1;31mError\x1b[0m: \x1b]8;;http://a\x1b\\b\x1b]8;;\x07\n", "Error: b\n"},
		{"bytes that are no text", "a\xff\xfeb\n", "a�b\n"},
		{"zero bytes", "a\x00b\n", "a�b\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "log")
			require.NoError(t, os.WriteFile(path, []byte(c.file), 0o600))
			require.Equal(t, c.want, lastLinesOf(path))
		})
	}
	require.Empty(t, lastLinesOf(filepath.Join(t.TempDir(), "none")))

	t.Run("never more than the limit", func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "log")
		require.NoError(t, os.WriteFile(path, bytes.Repeat([]byte{0xff, 'a'}, 8000), 0o600))
		got := lastLinesOf(path)
		require.LessOrEqual(t, len(got), lastLineBytes)
		require.Greater(t, len(got), lastLineBytes-8)
	})
}

// Each attempt of a rank has a file of its own, and the generation that ran last is found, also
// when an earlier cluster had higher numbers.
func TestLogs_Files(t *testing.T) {
	logs := Store{Dir: t.TempDir()}
	order := func(cluster string, generation uint64, rank uint32) *musterv1.SpawnOrder {
		return &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w", Rank: rank}, Generation: generation, ClusterId: cluster}
	}
	_, err := logs.Latest("w", 0)
	require.ErrorContains(t, err, "no logs of job w in "+logs.Dir)
	write := func(o *musterv1.SpawnOrder, text string) {
		t.Helper()
		path, files, err := logs.Open(o)
		require.NoError(t, err)
		require.Nil(t, files)
		require.NoFileExists(t, path)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		require.Equal(t, text, logs.LastLines(o))
	}
	for attempt := range 3 {
		write(order("old", 7, 2), fmt.Sprintln("attempt", attempt))
	}
	write(order("old", 7, 10), "")
	first, err := os.ReadFile(filepath.Join(logs.Dir, "w", "7.old", "2.1.log"))
	require.NoError(t, err)
	require.Equal(t, "attempt 0\n", string(first))
	ranks, err := logs.Ranks("w", "7.old")
	require.NoError(t, err)
	require.Equal(t, []uint32{2, 10}, ranks)

	write(order("new", 1, 0), "")
	for number, want := range map[uint64]string{0: "1.new", 1: "1.new", 7: "7.old"} {
		latest, err := logs.Latest("w", number)
		require.NoError(t, err)
		require.Equal(t, want, latest)
	}
	_, err = logs.Latest("w", 3)
	require.Error(t, err)
}

// The last lines may have been written before and after a rotation. An earlier attempt keeps both
// of its files.
func TestLogs_Rotated(t *testing.T) {
	logs := Store{Dir: t.TempDir()}
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1, ClusterId: "c"}
	path, _, err := logs.Open(order)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, []byte("3\n4"), 0o600))
	require.NoError(t, os.WriteFile(keeper.RotatedLog(path), []byte("1\n2\n"), 0o600))
	require.Equal(t, "1\n2\n3\n4", logs.LastLines(order))
	for last, want := range map[int]string{-1: "1\n2\n3\n4", 0: "", 1: "4", 2: "3\n4", 3: "2\n3\n4", 9: "1\n2\n3\n4"} {
		var out bytes.Buffer
		require.NoError(t, Copy(t.Context(), &out, path, last, false))
		require.Equal(t, want, out.String(), last)
	}
	_, _, err = logs.Open(order)
	require.NoError(t, err)
	require.Empty(t, logs.LastLines(order))
	require.FileExists(t, keeper.RotatedLog(filepath.Join(filepath.Dir(path), "0.1.log")))
}

func TestCopy(t *testing.T) {
	big := strings.Repeat(strings.Repeat("z", 99)+"\n", 3000) // several blocks
	for _, c := range []struct {
		name, file string
		last       int
		want       string
	}{
		{"all", "a\nb\n", -1, "a\nb\n"},
		{"none", "a\nb\n", 0, ""},
		{"last", "a\nb\nc\n", 2, "b\nc\n"},
		{"last is not ended", "a\nb\nc", 2, "b\nc"},
		{"more than there are", "a\nb\n", 7, "a\nb\n"},
		{"nothing there", "", 5, ""},
		{"over blocks", big, 2000, big[100*1000:]},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "log")
			require.NoError(t, os.WriteFile(path, []byte(c.file), 0o600))
			var out bytes.Buffer
			require.NoError(t, Copy(t.Context(), &out, path, c.last, false))
			require.Equal(t, c.want, out.String())
		})
	}
	require.Error(t, Copy(t.Context(), &bytes.Buffer{}, filepath.Join(t.TempDir(), "none"), -1, false))
}

// buffer is a bytes.Buffer that is safe for concurrent use.
type buffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

func TestCopy_Follow(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	ctx, cancel := context.WithCancel(t.Context())
	var out buffer
	done := make(chan error)
	go func() { done <- Copy(ctx, &out, path, -1, true) }() // the file may not exist yet
	f, err := os.Create(path)
	require.NoError(t, err)
	defer f.Close()
	shows := func(want string) {
		t.Helper()
		require.Eventually(t, func() bool { return out.String() == want }, patience, 5*time.Millisecond, "shows %q", out.String())
	}
	_, _ = f.WriteString("a\nb")
	shows("a\nb")
	_, _ = f.WriteString("c\n")
	shows("a\nbc\n")
	require.NoError(t, f.Truncate(0)) // as logrotate does with copytruncate
	_, _ = f.Seek(0, 0)
	_, _ = f.WriteString("d\n")
	shows("a\nbc\nd\n")
	require.NoError(t, os.Rename(path, path+".1"))
	_, _ = f.WriteString("e\n")
	shows("a\nbc\nd\ne\n")
	next, err := os.Create(path)
	require.NoError(t, err)
	defer next.Close()
	_, _ = next.WriteString("f\n")
	shows("a\nbc\nd\ne\nf\n")
	_, _ = next.WriteString("the end") // output from before the end is copied
	cancel()
	require.NoError(t, <-done)
	require.Equal(t, "a\nbc\nd\ne\nf\nthe end", out.String())
}

// lateEnd is a context whose program writes its last output, and ends, just as it is checked.
type lateEnd struct {
	context.Context
	path string
}

func (c lateEnd) Err() error {
	_ = os.WriteFile(c.path, []byte("the end"), 0o600)
	return context.Canceled
}

func TestCopy_ReadsAfterTheEnd(t *testing.T) {
	var out buffer
	path := filepath.Join(t.TempDir(), "log")
	require.NoError(t, Copy(lateEnd{t.Context(), path}, &out, path, -1, true))
	require.Equal(t, "the end", out.String())
}

func TestLogs_FollowedUntilTheEnd(t *testing.T) {
	l := Store{Dir: t.TempDir()}
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w", Rank: 1}, Generation: 3, ClusterId: "c"}
	follow := func() string {
		path, _, err := l.Open(order)
		require.NoError(t, err)
		generation, err := l.Latest("w", 0)
		require.NoError(t, err)
		var out buffer
		done := make(chan error)
		go func() { done <- Copy(l.UntilClosed(t.Context(), "w", generation), &out, path, -1, true) }()
		require.NoError(t, os.WriteFile(path, []byte("a\n"), 0o600))
		require.Eventually(t, func() bool { return out.String() == "a\n" }, patience, 5*time.Millisecond)
		l.Close("w")
		require.NoError(t, <-done)
		return out.String()
	}
	require.Equal(t, "a\n", follow())
	require.Equal(t, "a\n", follow(), "the second attempt ends, too, and not at once")
}

// The cleaner deletes the oldest runs, and a person any.
func TestSerialOf_CountsEachRunDespiteDeletions(t *testing.T) {
	path := filepath.Join(t.TempDir(), logName(0))
	for serial := uint32(1); serial <= 140; serial++ {
		require.NoError(t, setAside(path))
		require.NoError(t, os.WriteFile(path, nil, 0o600))
		require.Equal(t, serial, serialOf(path))
		if serial%7 == 0 {
			require.NoError(t, os.Remove(earlierLog(path, serial-3)))
		}
		(&tracked{path: path, run: &musterv1.OutputRun{Serial: serial}}).restoreNotes(Origin{})
		if serial > 20 {
			require.NoError(t, noteDeleted(path, serial-20))
			require.NoError(t, os.RemoveAll(earlierLog(path, serial-20)))
		}
	}
}
