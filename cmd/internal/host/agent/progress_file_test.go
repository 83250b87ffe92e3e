package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// followed is a program with --hang-after 1m, whose agent polls in virtual time.
type followed struct {
	*run
	t   *testing.T
	now time.Time
}

var oneMinute = &musterv1.HangPolicy{AfterNs: int64(time.Minute)}

func newFollowed(t *testing.T, exec *musterv1.Exec) *followed {
	f := &followed{run: &run{rank: &client.Rank{Order: &musterv1.SpawnOrder{Hang: oneMinute, Exec: exec}}}, t: t, now: time.Now()}
	f.progress = progress{machine: machine.Local(), path: filepath.Join(t.TempDir(), "progress"), phase: phaseStart, since: f.now}
	return f
}

// pass lets time pass, and then reads the file twice.
func (f *followed) pass(d time.Duration) {
	f.now = f.now.Add(d)
	f.progress.file.again = true // the clock that stamps files may not have ticked
	f.update(f.now)
	f.progress.file.again = true
	f.update(f.now)
}

func (f *followed) write(text string) {
	require.NoError(f.t, os.WriteFile(f.progress.path, []byte(text), 0o600))
	f.pass(time.Second)
}

func (f *followed) isStalled() bool { return new(hang).hasUsed(1, f.run, f.now) }

func TestProgress_UnreadableFileKillsNobody(t *testing.T) {
	f := newFollowed(t, nil)
	f.write("12\n")
	f.write("saving the checkpoint\n")
	f.pass(time.Hour)
	require.False(t, f.isStalled())
	require.Equal(t, `its last line is "saving the checkpoint"`, f.progress.unreadable)
	require.EqualValues(t, 12, f.progress.step)

	f.write("12\n")
	require.Empty(t, f.progress.unreadable)
	f.pass(time.Minute - time.Second)
	require.False(t, f.isStalled(), "its time begins anew")
	f.write("12\nstep 12.0\n")
	require.True(t, f.isStalled(), "the same step is no progress")
}

func TestProgress_InTheMiddleOfAWrite(t *testing.T) {
	f := newFollowed(t, nil)
	f.write("12 save\n")
	since := f.progress.since
	f.write("")
	require.NoError(t, os.Remove(f.progress.path))
	f.pass(time.Second)
	require.NoError(t, os.WriteFile(f.progress.path, []byte("13/"), 0o600))
	require.False(t, f.update(f.now))
	require.Equal(t, []any{uint64(12), "save", since, ""}, []any{f.progress.step, f.progress.phase, f.progress.since, f.progress.unreadable})

	for dots := range 3 {
		f.pass(50 * time.Second)
		f.write("13\n." + strings.Repeat(".", dots))
		require.False(t, f.isStalled(), "a line that grows is a sign of life")
	}
}

func TestProgress_ReplacedFile(t *testing.T) {
	f := newFollowed(t, nil)
	path, other := f.progress.path, filepath.Join(t.TempDir(), "other")
	old := time.Now().Add(-time.Hour)
	for step, text := range []string{"0", "1"} {
		require.NoError(t, os.WriteFile(other, []byte(text), 0o600))
		require.NoError(t, os.Chtimes(other, old, old))
		require.NoError(t, os.Rename(other, path))
		require.True(t, f.update(f.now), "it has the time and size of the one before")
		require.False(t, f.update(f.now))
		require.EqualValues(t, step, f.progress.step)
	}

	require.NoError(t, os.Remove(path))
	require.NoError(t, os.Symlink(other, path))
	f.write("2\n")
	<-f.progress.file.pending.done
	f.pass(time.Second)
	require.EqualValues(t, 2, f.progress.step)

	require.NoError(t, os.Remove(path))
	require.NoError(t, unix.Mkfifo(path, 0o600))
	f.pass(time.Second)
	require.Equal(t, `it is no regular file ("`+path+`")`, f.progress.unreadable)
}

func TestProgress_QuotesHarmlessly(t *testing.T) {
	secret := func(value []byte) *musterv1.Exec {
		return &musterv1.Exec{Secrets: []*musterv1.SecretVariable{{Name: "KEY", Value: value}}}
	}
	for _, c := range []struct {
		exec       *musterv1.Exec
		text, want string
	}{
		{nil, "\x1b]0;title\a \xff\u202e", `its last line is "\x1b]0;title\a \xff\u202e"`},
		{nil, strings.Repeat("\U000e0001", 99), `its last line is "` + strings.Repeat(`\U000e0001`, 47) + `…"`},
		{nil, strings.Repeat("x", 1<<20), "its last line has more than 8 KiB (\"PATH\")"},
		{secret([]byte("hunter2")), "the key is hunter2", `its last line is "the key is ***"`},
		{secret(nil), "the key is hunter2", "its last line has no known form"},
	} {
		f := newFollowed(t, c.exec)
		f.write(c.text)
		require.Equal(t, c.want, strings.Replace(f.progress.unreadable, f.progress.path, "PATH", 1))
	}
}

func TestProgress_FirstStepIsOverdue(t *testing.T) {
	auto := &musterv1.HangPolicy{AfterNs: -1}
	for name, c := range map[string]struct {
		hang  *musterv1.HangPolicy
		texts []string
		want  time.Duration // 0 = never
	}{
		"nothing":        {oneMinute, nil, time.Minute},
		"auto":           {auto, nil, 30 * time.Second},
		"only phases":    {oneMinute, []string{"load", "0 compile", "0 start"}, time.Minute},
		"step 0":         {oneMinute, []string{"0", "load"}, 0},
		"resumed":        {auto, []string{"120 load"}, 0},
		"unreadable":     {oneMinute, []string{"45%"}, 0},
		"without policy": {nil, nil, 0},
	} {
		f := newFollowed(t, nil)
		began := f.now
		for _, text := range c.texts {
			f.write(text)
		}
		var got []time.Duration
		for f.now.Sub(began) < 2*time.Minute {
			if f.pass(time.Second); f.progress.becomesOverdue(c.hang, f.now) {
				got = append(got, f.now.Sub(began))
			}
		}
		if c.want == 0 {
			require.Empty(t, got, name)
			continue
		}
		require.Equal(t, []time.Duration{c.want}, got, name)
		f.write("1")
		require.False(t, f.progress.overdue, name)
	}
}

// A cleaner that ignores locks has deleted the directories of `muster run`.
func TestHolds_DirectoryIsMadeAgain(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	temp, signal := t.TempDir(), filepath.Join(t.TempDir(), "go")
	t.Setenv("TMPDIR", temp)
	l, _ := startAgent(t, statedir.None(), nil,
		`echo 1 >$MUSTER_PROGRESS; until [ -e `+signal+` ] && echo 2 >$MUSTER_PROGRESS; do sleep 0.05; done; exec sleep 1000`)
	l.await(t, 0, func(r *musterv1.RankProgress) bool { return r.Step == 1 })
	dirs, err := filepath.Glob(filepath.Join(temp, "muster-progress-*"))
	require.NoError(t, err)
	require.Len(t, dirs, 1)
	require.NoError(t, os.Rename(dirs[0], filepath.Join(temp, "deleted")))
	require.NoError(t, os.WriteFile(signal, nil, 0o600))
	l.await(t, 0, func(r *musterv1.RankProgress) bool { return r.Step == 2 })
	dir, err := os.Open(dirs[0])
	require.NoError(t, err)
	defer dir.Close()
	require.ErrorIs(t, unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}
