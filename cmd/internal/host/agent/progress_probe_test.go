package agent

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// silentRank has reported one step. It may take a minute for each, and two for a save.
type silentRank struct {
	machine.Program
	*run
	disk    atomic.Pointer[probeResult] // nil = it hangs
	stalled bool
	stopped atomic.Bool
}

func (s *silentRank) Stop(time.Duration, string) { s.stopped.Store(true) }

func newSilentRank(t *testing.T) *silentRank {
	policy := &musterv1.HangPolicy{AfterNs: int64(time.Minute), Restart: true}
	policy.Phases = []*musterv1.PhaseLimit{{Phase: "save", AfterNs: int64(2 * time.Minute)}}
	s := &silentRank{}
	s.run = &run{program: s, rank: &client.Rank{Order: &musterv1.SpawnOrder{Hang: policy}}}
	s.progress = progress{machine: machine.Local(), step: 1, stepped: true, since: time.Now()}
	s.progress.storage.probe = func() probeResult {
		if result := s.disk.Load(); result != nil {
			return *result
		}
		<-t.Context().Done()
		return probeResult{}
	}
	return s
}

// pass does what the monitor does for some time, but sends no report.
func (s *silentRank) pass(d time.Duration, disk *probeResult) {
	s.disk.Store(disk)
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		s.progress.followStorage(s.rank.Order.Hang, time.Now())
		s.endIfExcuseIsOver(time.Now())
		s.stalled = s.stalled || new(hang).hasUsed(1, s.run, time.Now())
	}
}

func TestSilence_CountsOnlyOnASoundHost(t *testing.T) {
	sound := &probeResult{}
	for name, test := range map[string]func(*testing.T, *silentRank){
		"sound": func(t *testing.T, s *silentRank) {
			s.pass(61*time.Second, sound)
			require.True(t, s.stalled)
		},
		"a save may have begun during an outage": func(t *testing.T, s *silentRank) {
			s.pass(10*time.Minute, &probeResult{err: syscall.EDQUOT})
			require.Contains(t, s.progress.storage.problem, "quota")
			s.pass(115*time.Second, sound)
			require.Empty(t, s.progress.storage.problem)
			require.False(t, s.stalled)
			s.pass(10*time.Second, sound)
			require.True(t, s.stalled)
		},
		"the disk hangs": func(t *testing.T, s *silentRank) {
			s.pass(10*time.Minute, nil)
			require.False(t, s.stalled)
			require.Contains(t, s.progress.storage.problem, "does not respond")
		},
		"short outages excuse no program for ever": func(t *testing.T, s *silentRank) {
			for minute := range 64 {
				require.False(t, minute <= 61 && s.stopped.Load())
				s.pass(5*time.Second, &probeResult{err: syscall.ENOSPC})
				s.pass(55*time.Second, sound)
			}
			require.False(t, s.stalled)
			require.True(t, s.stopped.Load())
		},
		"the program tries to write": func(t *testing.T, s *silentRank) {
			for changed := range int64(3) {
				s.pass(40*time.Minute, &probeResult{changed, syscall.ENOSPC})
			}
			require.False(t, s.stalled || s.stopped.Load())
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, newSilentRank(t)) }) })
	}
}

// The last probe precedes the report of a stall, also if the regular ones have succeeded.
func TestStall_IsNotReportedWithoutADirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "rank")
	require.NoError(t, os.Mkdir(dir, 0o700))
	one := &run{progress: progress{machine: machine.Local(), path: filepath.Join(dir, "progress")}}
	one.enableProbes()
	one.progress.storage.problem = "reported before"
	m, suspects := &monitor{}, []*suspect{{run: one, silent: true, probe: one.progress.storage.probe}}
	require.False(t, m.findStorageFault(suspects))
	require.NoError(t, os.Chmod(dir, 0o500))
	require.False(t, m.findStorageFault(suspects), "the program has closed its own directory")
	require.NoError(t, os.Remove(dir), "probes leave no file")
	require.True(t, m.findStorageFault(suspects))
}
