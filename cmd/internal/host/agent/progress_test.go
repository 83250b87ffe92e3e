package agent

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func noLog(*client.Rank) hclog.Logger { return hclog.NewNullLogger() }

func TestProgress_Limit(t *testing.T) {
	policy := func(after time.Duration) *musterv1.HangPolicy {
		return &musterv1.HangPolicy{AfterNs: int64(after), Phases: []*musterv1.PhaseLimit{{Phase: "save", AfterNs: int64(time.Hour)}}}
	}
	start := policy(time.Minute)
	start.Phases[0].Phase = phaseStart
	for _, c := range []struct {
		name    string
		hang    *musterv1.HangPolicy
		phase   string
		slowest time.Duration
		want    time.Duration
	}{
		{"no policy", nil, "", time.Second, 0},
		{"steps", policy(time.Minute), "", time.Hour, time.Minute},
		{"phase", policy(time.Minute), "save", 0, time.Hour},
		{"phase without a limit", policy(time.Minute), "load", 0, time.Minute},
		{"wrote nothing", policy(time.Minute), phaseStart, 0, 0},
		{"wrote nothing, with a limit", start, phaseStart, 0, time.Hour},
		{"auto before a step", policy(-1), "", 0, 0},
		{"auto, fast", policy(-1), "", time.Second, 30 * time.Second},
		{"auto, slow", policy(-1), "", time.Minute, 5 * time.Minute},
	} {
		p := progress{phase: c.phase, slowest: c.slowest}
		require.Equal(t, c.want, p.limit(c.hang), c.name)
	}
}

func TestProgress_Measure(t *testing.T) {
	one := &run{rank: &client.Rank{}, progress: progress{machine: machine.Local(), path: filepath.Join(t.TempDir(), "p"), phase: phaseStart}}
	p := &one.progress
	began := time.Now()
	for _, c := range []struct {
		after             time.Duration
		text              string
		stepTime, slowest time.Duration
	}{
		{60 * time.Second, "10", 0, 0},
		{62 * time.Second, "11", 0, 2 * time.Second},
		{66 * time.Second, "13", 2 * time.Second, 4 * time.Second},
		{96 * time.Second, "14 save", 30 * time.Second, 30 * time.Second},
		{200 * time.Second, "14", 30 * time.Second, 30 * time.Second},
		{210 * time.Second, "24", time.Second, 30 * time.Second},
		{220 * time.Second, "1", time.Second, 30 * time.Second},
		{226 * time.Second, "4", 2 * time.Second, 30 * time.Second},
	} {
		require.NoError(t, os.WriteFile(p.path, []byte(c.text), 0o600))
		p.file.again = true // the clock may not have ticked
		require.True(t, one.update(began.Add(c.after)), c.text)
		require.Equal(t, c.stepTime, p.stepTime, c.text)
		require.Equal(t, c.slowest, p.slowest, c.text)
		require.False(t, one.update(began.Add(c.after)), c.text)
	}
}

// Programs that overwrite their file, or replace it, are followed. Their last step arrives before
// they count as ended. While nothing changes, nothing is sent.
func TestProgress_IsReported(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	t.Run("with a state directory", func(t *testing.T) { testIsReported(t, openStateDir(t)) })
	t.Run("without one", func(t *testing.T) { testIsReported(t, statedir.None()) })
}

func testIsReported(t *testing.T, state *statedir.Dir) {
	dir := t.TempDir()
	next := `; while [ ! -e ` + dir + `/end ]; do sleep 0.01; done; `
	l, _ := startAgent(t, state, nil,
		`echo 120 >$MUSTER_PROGRESS`+next+`echo 121 >$MUSTER_PROGRESS`,
		`echo 120 save >$MUSTER_PROGRESS.new; mv $MUSTER_PROGRESS.new $MUSTER_PROGRESS`+next+`echo 120 save >>$MUSTER_PROGRESS`,
		`echo $MUSTER_PROGRESS >`+dir+`/path`+next,
	)
	l.await(t, 0, func(r *musterv1.RankProgress) bool {
		return r.Order == 1 && r.Step == 120 && r.Phase == "" && r.Stall == nil
	})
	l.await(t, 0, func(r *musterv1.RankProgress) bool { return r.Order == 2 && r.Step == 120 && r.Phase == "save" })
	before := len(l.reports())
	require.LessOrEqual(t, before, 2)
	time.Sleep(5 * reportInterval)
	require.Len(t, l.reports(), before)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "end"), nil, 0o600))
	l.await(t, before, func(r *musterv1.RankProgress) bool { return r.Order == 1 && r.Step == 121 })
	require.Eventually(t, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.exits == 3
	}, patience, 5*time.Millisecond)
	require.Len(t, l.reports(), before+1)
	path, err := os.ReadFile(filepath.Join(dir, "path"))
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		left, _ := filepath.Glob(strings.TrimSpace(string(path)) + "*")
		return len(left) == 0
	}, patience, 5*time.Millisecond)
}

// The rank that was stopped by a signal is named, and not those that wait for it, although it may
// have done more steps. It is named once, in time, and no longer when it goes on.
func TestStall_NamesTheOrigin(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	t.Parallel()
	const after = 3 * time.Second // longer than the pauses of a busy machine
	dir := t.TempDir()
	step := `while :; do i=$((i+1)); echo $i >$MUSTER_PROGRESS; while [ -e ` + dir + `/wait ]; do sleep 0.01; done; sleep 0.02; done`
	stopped := `i=1000; (` + step + `)& wait`
	l, agent := startAgent(t, openStateDir(t), &musterv1.HangPolicy{AfterNs: int64(after)}, `i=0; `+step, `i=0; `+step, stopped, `sleep 1000`)
	l.await(t, 0, func(r *musterv1.RankProgress) bool { return r.Order == 3 })

	pids := machine.Processes(agent.run(3).program)[0]
	require.GreaterOrEqual(t, len(pids), 2, "a shell, its child, and mostly sleep")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "wait"), nil, 0o600))
	began := time.Now()
	require.NoError(t, syscall.Kill(pids[1], syscall.SIGSTOP)) // it belongs to this test
	t.Cleanup(func() { _ = syscall.Kill(pids[1], syscall.SIGCONT) })
	isStalled := func(r *musterv1.RankProgress) bool { return r.Stall != nil }
	isOfLastRank := func(r received) bool { return len(r.ranks) == 1 && r.ranks[0].Order == 4 } // its first step is overdue
	at, rank, number := l.await(t, 0, isStalled)
	require.EqualValues(t, 3, rank.Order)
	require.True(t, rank.Stall.Blocked)
	require.Contains(t, rank.Stall.Stack, "(sh) was stopped by a signal")
	require.Less(t, at.Sub(began), 2*after)
	require.GreaterOrEqual(t, time.Duration(rank.AgeNs), after/2)
	time.Sleep(after)
	require.Len(t, slices.DeleteFunc(slices.Clone(l.reports()[number:]), isOfLastRank), 1, "nothing changes")

	require.NoError(t, os.Remove(filepath.Join(dir, "wait")))
	require.NoError(t, syscall.Kill(pids[1], syscall.SIGCONT))
	_, _, number = l.await(t, number+1, func(r *musterv1.RankProgress) bool { return r.Order == 3 && r.Stall == nil })
	time.Sleep(after)
	for _, r := range l.reports()[number:] {
		for _, one := range r.ranks {
			require.Nil(t, one.Stall)
		}
	}
}

// A program that never reports anything is judged only in the phase start.
func TestStall_Start(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	t.Parallel()
	hang := &musterv1.HangPolicy{AfterNs: int64(time.Hour), Phases: []*musterv1.PhaseLimit{{Phase: "start", AfterNs: int64(3 * time.Second)}}}
	l, _ := startAgent(t, openStateDir(t), hang, `echo 7 >$MUSTER_PROGRESS; sleep 1000`, `sleep 1000`)
	_, rank, _ := l.await(t, 0, func(r *musterv1.RankProgress) bool { return r.Stall != nil })
	require.EqualValues(t, 2, rank.Order)
	require.Equal(t, "start", rank.Phase)
	require.False(t, rank.Stall.Blocked)
	require.Contains(t, rank.Stall.Stack, "(sleep) is sleeping")
}

// The times are those of polls after the last progress of a rank with steps of 10 s. It has stalled
// after 50 s. Time in which nobody polled does not count, since the machine was suspended.
func TestMonitor_Auto(t *testing.T) {
	for name, c := range map[string]struct {
		polls   []time.Duration
		stalled bool
	}{
		"in time":        {[]time.Duration{49 * time.Second}, false},
		"late":           {[]time.Duration{50 * time.Second}, true},
		"suspended":      {[]time.Duration{40 * time.Second, time.Hour}, false},
		"late after all": {[]time.Duration{40 * time.Second, time.Hour, time.Hour + 4*time.Second, time.Hour + 8*time.Second, time.Hour + 12*time.Second}, true},
	} {
		t.Run(name, func(t *testing.T) {
			began := time.Now()
			one := &run{rank: &client.Rank{Order: &musterv1.SpawnOrder{Hang: &musterv1.HangPolicy{AfterNs: -1}}}}
			one.progress = progress{machine: machine.Local(), step: 7, stepped: true, since: began, slowest: 10 * time.Second}
			m, stalled := monitor{worlds: map[machine.Generation]*hang{}}, false
			for _, after := range c.polls {
				m.poll([]*run{one}, began.Add(after), noLog, func(*hang) { stalled = true })
			}
			require.Equal(t, c.stalled, stalled)
		})
	}
}

// A host with 64 ranks polls four times a second if any rank reports progress, else once.
func BenchmarkPoll(b *testing.B) {
	for name, reports := range map[string]bool{"64 ranks that report": true, "64 ranks that do not": false} {
		b.Run(name, func(b *testing.B) {
			dir := b.TempDir()
			var runs []*run
			for i := range 64 {
				path := filepath.Join(dir, strconv.Itoa(i))
				if reports {
					require.NoError(b, os.WriteFile(path, []byte("7\n"), 0o600))
				}
				runs = append(runs, &run{
					of: machine.Generation{World: "w", Number: 1}, rank: &client.Rank{Order: &musterv1.SpawnOrder{}},
					progress: progress{machine: machine.Local(), path: path, step: 7},
				})
			}
			m := monitor{worlds: map[machine.Generation]*hang{}}
			for b.Loop() {
				m.poll(runs, time.Now(), noLog, nil)
			}
		})
	}
}
