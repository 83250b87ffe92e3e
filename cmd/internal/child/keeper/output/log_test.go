package output

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func contentOf(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// passChecks lets the checks of a log run that are due.
func passChecks() {
	time.Sleep(2 * checkInterval)
	synctest.Wait()
}

// refuseWrites makes the writes to a log fail until its result is called.
func refuseWrites(t *testing.T, f *rotatingFile) (accept func()) {
	readOnly, err := os.Open(f.path)
	require.NoError(t, err)
	f.mu.Lock()
	defer f.mu.Unlock()
	writable := f.file
	f.file = readOnly
	t.Cleanup(func() { _, _ = readOnly.Close(), writable.Close() })
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.file = writable
	}
}

func numberedLines(from, to int) string {
	var b strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&b, "%07d\n", i)
	}
	return b.String()
}

func TestLog_IsMadeAgain(t *testing.T) {
	for name, c := range map[string]struct {
		damage   func(path string) error
		happened string
	}{
		"deleted":           {os.Remove, "deleted or moved"},
		"directory deleted": {func(path string) error { return os.RemoveAll(filepath.Dir(filepath.Dir(path))) }, "deleted or moved"},
		"renamed":           {func(path string) error { return os.Rename(path, path+".old") }, "deleted or moved"},
		"renamed, and created": {func(path string) error {
			return errors.Join(os.Rename(path, path+".old"), os.WriteFile(path, nil, 0o600))
		}, "deleted or moved"},
		"truncated": {func(path string) error { return os.Truncate(path, 0) }, "truncated"},
	} {
		for _, busy := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", busy ", busy), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					path := filepath.Join(t.TempDir(), "w", "1", "0.log")
					log, err := openRotating(path, 1000)
					require.NoError(t, err)
					passChecks()
					fmt.Fprint(log, "first\n")
					if !busy { // else the next write precedes the next check
						passChecks()
					}
					require.NoError(t, c.damage(path))
					fmt.Fprint(log, "second\n")
					passChecks()
					require.Equal(t, "[muster: the log is incomplete: it was "+c.happened+", and earlier output is lost]\nsecond\n", contentOf(t, path))
					require.GreaterOrEqual(t, int(contentOf(t, TimesOf(path))[0]), len("first\n"), "offsets go on")
					require.Nil(t, log.timer, "a silent log is not checked")

					for range 100 {
						fmt.Fprint(log, numberedLines(0, 10))
					}
					require.NoError(t, log.Close())
					require.LessOrEqual(t, len(contentOf(t, path)), 1000)
					require.LessOrEqual(t, len(contentOf(t, RotatedLog(path))), 1000)
				})
			})
		}
	}
}

// Another agent with the same directory has set the log aside for the next run of the rank.
func TestLog_LeavesThatOfTheNextRunAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "0.log")
		log, err := openRotating(path, 0)
		require.NoError(t, err)
		require.NoError(t, os.Rename(path, path+".aside"))
		next, err := openRotating(path, 0)
		require.NoError(t, err)
		fmt.Fprint(log, "while it is silent\n")
		passChecks()
		fmt.Fprint(next, "next\n")
		require.NoError(t, next.Close())
		fmt.Fprint(log, "after its end\n")
		require.NoError(t, log.Close())
		require.Equal(t, "next\n", contentOf(t, path))
		require.Equal(t, "while it is silent\nafter its end\n", contentOf(t, path+".aside"))
	})
}

func TestLog_Gap(t *testing.T) {
	const kept = tailBytes / 8
	gap := GapNote[1:] + fmt.Sprintf("[muster: %d bytes of output are lost here: bad file descriptor]\n", 8*(5000-kept)) +
		numberedLines(5000-kept, 5000)
	begin := func(t *testing.T) (log *rotatingFile, accept func()) {
		log, err := openRotating(filepath.Join(t.TempDir(), "0.log"), 0)
		require.NoError(t, err)
		fmt.Fprint(log, "first\n")
		accept = refuseWrites(t, log)
		fmt.Fprint(log, numberedLines(0, 4000))
		for i := 4000; i < 5000; i++ {
			fmt.Fprint(log, numberedLines(i, i+1))
		}
		passChecks()
		return log, accept
	}
	flagged := func(t *testing.T, path string) bool {
		info, err := os.Stat(path)
		require.NoError(t, err)
		return info.Mode()&GapMode != 0
	}
	t.Run("ends when the disk accepts writes", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			log, accept := begin(t)
			require.True(t, flagged(t, log.path))
			accept()
			passChecks()
			require.False(t, flagged(t, log.path))
			fmt.Fprint(log, "last\n")
			require.Error(t, log.Close())
			require.Equal(t, "first\n"+gap+"last\n", contentOf(t, log.path))
			require.Empty(t, log.unwritten.Data)
		})
	})
	t.Run("lasts until the end", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			log, _ := begin(t)
			require.Error(t, log.Close())
			require.True(t, flagged(t, log.path))
			require.Equal(t, &Unwritten{Offset: 6, Data: []byte(gap)}, log.unwritten)
		})
	})
	t.Run("ends when the log is deleted", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			log, _ := begin(t)
			require.NoError(t, os.Remove(log.path))
			passChecks()
			require.Equal(t, "[muster: the log is incomplete: it was deleted or moved, and earlier output is lost]\n"+gap, contentOf(t, log.path))
			require.Error(t, log.Close())
		})
	})
}

func TestMissingGapNote(t *testing.T) {
	for log, want := range map[string]string{
		"": GapNote[1:], "a": GapNote, "a\n": GapNote[1:], "a" + GapNote[:9]: GapNote[9:], "a" + GapNote: "", GapNote[1:]: "",
	} {
		require.Equal(t, want, MissingGapNote(strings.NewReader(log), int64(len(log))), "%q", log)
	}
}
