package logs

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
)

const logCluster = "0123456789abcdef"

// cleaned is a cleaner with a directory of its own.
type cleaned struct {
	*Cleaner
	t *testing.T
}

func newCleaned(t *testing.T, maxBytes int64) cleaned {
	t.Parallel()
	return cleaned{NewCleaner(idleTracker(Store{Dir: t.TempDir(), MaxBytes: maxBytes}), "", hclog.NewNullLogger()), t}
}

// write leaves the log of a run of rank 0, which was last written some time ago.
func (c cleaned) write(world string, generation, created uint64, text string, age time.Duration) (path string) {
	path, _, err := c.logs.Open(&musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{World: world}, Generation: generation, Created: created, ClusterId: logCluster,
	})
	require.NoError(c.t, errors.Join(err, os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, time.Time{}, time.Now().Add(-age))))
	c.tracker.touch(path)
	return path
}

// round is tidy without the pauses between readings.
func (c cleaned) round() {
	c.scanned, c.measured = pacing{}, pacing{}
	c.tidy(c.t.Context(), false)
}

// left returns all files and links below the directory of logs, and its empty directories.
func (c cleaned) left() (names []string) {
	require.NoError(c.t, filepath.WalkDir(c.logs.Dir, func(path string, e fs.DirEntry, err error) error {
		if entries, _ := os.ReadDir(path); path != c.logs.Dir && (!e.IsDir() || len(entries) == 0) {
			names = append(names, strings.ReplaceAll(strings.TrimPrefix(path, c.logs.Dir+"/"), logCluster, "C"))
		}
		return err
	}))
	return names
}

// largeLog does not shrink on a file system that compresses.
var largeLog = func() string {
	b := make([]byte, 256<<10)
	_, _ = rand.Read(b)
	return hex.EncodeToString(b)
}()

func (c cleaned) spaceOf(path string) int64 {
	info, err := os.Stat(path)
	require.NoError(c.t, err)
	if usageOf(info).bytes < info.Size()/4 {
		c.t.Skip("set TMPDIR to a file system that reports the blocks of new files at once")
	}
	return usageOf(info).bytes
}

func TestCleaner_DeletesTheOldestBeyondTheBound(t *testing.T) {
	c := newCleaned(t, math.MaxInt64)
	c.write("living", 1, 7, largeLog, 5*time.Hour)
	c.write("before-upgrade", 2, 0, largeLog, 4*time.Hour)
	c.write("living", 1, 7, largeLog, 3*time.Hour)
	newest := c.write("new", 3, 9, largeLog, time.Minute)
	c.round()
	require.Len(t, c.left(), 7, "below the bound")

	c.logs.MaxBytes = c.spaceOf(newest) * 29 / 10
	c.round()
	require.Equal(t, []string{
		"living/1.C/0.log", "living/1.C/0.runs", "living/1.C/created", "living/latest", "new/3.C/0.log", "new/3.C/created",
	}, c.left())

	c.logs.MaxBytes = 1
	c.round()
	require.FileExists(t, newest, "its owner may want to read it")
	require.True(t, c.CleanNow(t.Context()))
	require.NoFileExists(t, newest)
	require.False(t, c.CleanNow(t.Context()))
	require.EqualValues(t, 3, serialOf(c.write("living", 1, 7, "", 0)), "no serial is used again")
}

func TestCleaner_SparesTheLastFailure(t *testing.T) {
	c := newCleaned(t, 1)
	c.write("older", 1, 0, "x", 5*time.Minute)
	c.write("restarted", 2, 0, "first failure", 4*time.Minute)
	c.write("restarted", 2, 0, "second failure", 3*time.Minute)
	c.tracker.tracked[1] = &tracked{run: &musterv1.OutputRun{Serial: 3}, path: c.write("restarted", 2, 0, "runs", 2*time.Minute)}
	c.tracker.tracked[2] = &tracked{run: &musterv1.OutputRun{Serial: 1}, path: c.write("busy", 3, 0, "runs", 0)}
	c.round()
	require.Equal(t, []string{
		"busy/3.C/0.log", "restarted/2.C/0.2.log", "restarted/2.C/0.log", "restarted/2.C/0.runs", "restarted/latest",
	}, c.left())
}

// The release 5adcc2c has no cluster in the names, so they may be those of `muster run --log-dir`.
func TestCleaner_TakesTheFirstLayoutOnlyInTheStateDirectory(t *testing.T) {
	t.Parallel()
	for dir, stays := range map[string]bool{"logs": false, "shared": true} {
		state := t.TempDir()
		log := filepath.Join(state, dir, "train", "7", "0.log")
		require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(log), 0o700), os.WriteFile(log, []byte(largeLog), 0o600)))
		NewCleaner(idleTracker(Store{Dir: filepath.Join(state, dir), MaxBytes: 1}), state, hclog.NewNullLogger()).tidy(t.Context(), true)
		_, err := os.Stat(log)
		require.Equal(t, stays, err == nil, dir)
	}
}

func TestCleaner_SparesRunningRanksAndOtherFiles(t *testing.T) {
	c := newCleaned(t, 1)
	c.tracker.tracked[1] = &tracked{run: &musterv1.OutputRun{Serial: 1}, path: c.write("own", 1, 0, "x", time.Hour)}
	locked, err := keeper.OpenLog(c.write("of-another-agent", 2, 0, "x", time.Hour), 0)
	require.NoError(t, err)
	defer locked.Close()
	unlocked, err := os.OpenFile(c.write("of-an-older-keeper", 3, 0, "x", time.Hour), os.O_WRONLY, 0)
	require.NoError(t, err)
	defer unlocked.Close()
	older := exec.Command("sh", "-c", "printf rank-keeper >/proc/$$/comm; echo; read never")
	older.ExtraFiles = []*os.File{unlocked}
	stdin, _ := older.StdinPipe()
	stdout, _ := older.StdoutPipe()
	require.NoError(t, older.Start())
	defer func() { _, _ = stdin.Close(), older.Wait() }()
	_, err = stdout.Read(make([]byte, 1))
	require.NoError(t, err)

	outside, dir := t.TempDir(), filepath.Dir(c.write("ended", 4, 0, "x", time.Hour))
	foreign := []string{
		filepath.Join(outside, "5."+logCluster, "0.log"), filepath.Join(dir, "notes.txt"), filepath.Join(dir, "0.log.gz"),
		filepath.Join(dir, "2.log", "0.log"), filepath.Join(c.logs.Dir, "0.log"), filepath.Join(c.logs.Dir, "run", "0.1.log"),
		filepath.Join(c.logs.Dir, "results", "1.0", "0.log"), filepath.Join(c.logs.Dir, "results", "latest"),
	}
	for _, path := range foreign {
		require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("x"), 0o600)))
	}
	require.NoError(t, errors.Join(os.Symlink(outside, filepath.Join(c.logs.Dir, "link")),
		os.Symlink(foreign[0], filepath.Join(dir, "1.log")),
		os.Symlink(filepath.Dir(foreign[0]), filepath.Join(c.logs.Dir, "ended", "5."+logCluster))))

	require.True(t, c.CleanNow(t.Context()))
	require.FileExists(t, foreign[0])
	require.Equal(t, []string{
		"0.log", "ended/4.C/0.log.gz", "ended/4.C/1.log", "ended/4.C/2.log/0.log", "ended/4.C/notes.txt", "ended/5.C", "link",
		"of-an-older-keeper/3.C/0.log", "of-another-agent/2.C/0.log",
		"own/1.C/0.log", "results/1.0/0.log", "results/latest", "run/0.1.log",
	}, c.left())
}

func TestCleaner_KeepsTheNewestRuns(t *testing.T) {
	c := newCleaned(t, math.MaxInt64)
	var path string
	for serial := 1; serial <= maxRuns+5; serial++ {
		if path = c.write("w", 1, 7, fmt.Sprint("run ", serial), 0); serial > maxRuns+2 {
			c.round()
		}
	}
	logs, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*.log"))
	require.Len(t, logs, maxRuns)
	for serial, want := range map[uint32]string{1: "", 5: "", 6: "run 6", 104: "run 104", 105: "run 105"} {
		run := &musterv1.OutputRun{World: "w", Generation: 1, ClusterId: logCluster, Serial: serial}
		got, err := c.tracker.Query(&musterv1.OutputQuery{Run: run})
		require.Equal(t, want, string(got.GetExcerpt().GetData()))
		require.Equal(t, want == "", err != nil, err)
	}
}

func TestCleaner_DeletesOnlyOnEvidence(t *testing.T) {
	c := newCleaned(t, math.MaxInt64)
	for i, world := range []string{"kept", "gone", "dropped", "unknown", "reused", "reused"} {
		c.write(world, uint64(i+1), uint64(i+11), "x", 0)
	}
	c.write("before-upgrade", 7, 0, "x", 0)
	c.write("drawn-again", 8, 18, "x", 0)
	c.write("drawn-again", 8, 19, "x", 0)
	c.round()
	fates := map[uint64]*musterv1.LogFates_Fate{
		11: {Kind: musterv1.LogFates_KIND_KEPT}, 12: {Kind: musterv1.LogFates_KIND_GONE},
		13: {Kind: musterv1.LogFates_KIND_DROPPED, EndedByNs: 50},
		14: {}, 15: {Kind: musterv1.LogFates_KIND_GONE}, 16: {Kind: musterv1.LogFates_KIND_KEPT},
	}
	epoch, lastDropped, expiredBefore := uint64(1), uint64(1), int64(50)
	ask := func(_ context.Context, worlds []*musterv1.LogFatesQuery_World) (*musterv1.LogFates, error) {
		answer := &musterv1.LogFates{Epoch: epoch, LastDropped: lastDropped, ExpiredBeforeNs: expiredBefore}
		for _, w := range worlds {
			require.Equal(t, w.Generation+10, w.Created)
			require.Equal(t, logCluster, w.ClusterId)
			answer.Fates = append(answer.Fates, fates[w.Created])
		}
		return answer, nil
	}
	requireLeft := func(want string) {
		t.Helper()
		dirs, _ := filepath.Glob(filepath.Join(c.logs.Dir, "*", "*.*"))
		require.Equal(t, want, strings.NewReplacer(c.logs.Dir+"/", "", "."+logCluster, "").Replace(strings.Join(dirs, " ")))
	}
	c.expire(t.Context(), func(context.Context, []*musterv1.LogFatesQuery_World) (*musterv1.LogFates, error) {
		return nil, errors.ErrUnsupported
	})
	require.Len(t, c.dirs, 8, "the leader has not answered")

	require.Equal(t, 6, c.expire(t.Context(), ask))
	requireLeft("before-upgrade/7 drawn-again/8 dropped/3 kept/1 reused/6 unknown/4")
	require.NoDirExists(t, filepath.Join(c.logs.Dir, "gone"))
	require.FileExists(t, filepath.Join(c.logs.Dir, "reused", latestFile))
	require.Zero(t, c.expire(t.Context(), ask), "nothing was dropped meanwhile")

	fates[11], lastDropped, expiredBefore = &musterv1.LogFates_Fate{Kind: musterv1.LogFates_KIND_DROPPED, EndedByNs: 70}, 2, 60
	require.Equal(t, 2, c.expire(t.Context(), ask))
	requireLeft("before-upgrade/7 drawn-again/8 kept/1 reused/6 unknown/4")

	fates[11], epoch, expiredBefore = &musterv1.LogFates_Fate{Kind: musterv1.LogFates_KIND_KEPT}, 2, 80 // a restore brings it back
	require.Equal(t, 3, c.expire(t.Context(), ask))
	requireLeft("before-upgrade/7 drawn-again/8 kept/1 reused/6 unknown/4")
}

func TestDefaultBound(t *testing.T) {
	const gb = 1 << 30
	for name, c := range map[string]struct{ used, free, total, want usage }{
		"an empty disk":         {usage{}, usage{100 * gb, 4e6}, usage{100 * gb, 4e6}, usage{25 * gb, 1e6}},
		"a disk that fills":     {usage{6 * gb, 6e4}, usage{2 * gb, 2e4}, usage{100 * gb, 4e6}, usage{4 * gb, 4e4}},
		"a disk full of others": {usage{1 << 20, 10}, usage{}, usage{100 * gb, 4e6}, leastBound},
		"no limit of files":     {usage{}, usage{100 * gb, 0}, usage{100 * gb, 0}, usage{25 * gb, math.MaxInt64}},
	} {
		require.Equal(t, c.want, defaultBound(c.used, c.free, c.total), name)
	}
}

func TestCleaner_ResumesAfterAStall(t *testing.T) {
	c := newCleaned(t, math.MaxInt64)
	c.write("w", 1, 7, "text", time.Hour)
	stalled := pacing{ended: time.Now().Add(-time.Minute), took: time.Minute}
	c.scanned, c.measured = stalled, stalled
	c.tidy(t.Context(), routineRound)
	require.Len(t, c.dirs, 1)

	c.write("of-another-agent", 2, 8, "text", time.Hour)
	c.tracker.takeTouched()
	c.scanned.ended = time.Now().Add(-time.Hour)
	c.tidy(t.Context(), routineRound)
	require.Len(t, c.dirs, 2)
}
