package saves

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node/paced"
	"muster/fsm"
	"muster/fsm/fsmtest"
)

type source struct {
	*fsm.State
	leads   atomic.Bool
	revoked atomic.Uint64
}

func (s *source) ShouldSave() bool  { return s.leads.Load() }
func (s *source) ClusterID() string { return "c1" }
func (s *source) RevokedAt() uint64 { return s.revoked.Load() }

// hourly runs a test in virtual time with the Saver of a follower.
func hourly(t *testing.T, test func(t *testing.T, s *Saver, leads *atomic.Bool, dir string)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := fsmtest.NewMachine()
		m.Start(nil)
		node, dir := &source{State: m.State}, t.TempDir()
		s := New(Schedule{Every: time.Hour, Keep: 2, Dir: dir}, node, hclog.NewNullLogger())
		go s.Run(t.Context())
		test(t, s, &node.leads, dir)
	})
}

func TestSaver_FollowsTheSchedule(t *testing.T) {
	hourly(t, func(t *testing.T, s *Saver, leads *atomic.Bool, dir string) {
		stays := map[string]bool{
			"notes": true, "muster-19990101T000000Z-other-5.state": true, "muster-20990101T000000Z-c1-5.state": false, ".muster-c1-7.tmp": false,
		}
		for name := range stays {
			path := filepath.Join(dir, name)
			require.NoError(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, time.Now(), time.Now())))
		}
		for i, step := range []struct {
			leads   bool
			minutes time.Duration
			saves   uint64
		}{{false, 1, 0}, {true, 1, 1}, {false, 1, 1}, {true, 57, 1}, {true, 2, 2}, {true, 60, 3}} {
			leads.Store(step.leads)
			time.Sleep(step.minutes * time.Minute)
			require.Equal(t, step.saves, s.Stats().Saves, "step %d", i)
			require.Equal(t, step.leads, !s.Stats().Newest.IsZero())
		}
		for name, want := range stays {
			_, err := os.Stat(filepath.Join(dir, name))
			require.Equal(t, want, err == nil, name)
		}
		files, err := directory{dir, "c1"}.list()
		require.NoError(t, err)
		require.Len(t, files, 2)
		require.Equal(t, 1, files[1].time.Hour(), "the oldest was deleted")
		info, err := os.Stat(files[0].path)
		require.NoError(t, err)
		require.EqualValues(t, 0o600, info.Mode())
	})
}

func TestSaver_RetriesAfterAFailure(t *testing.T) {
	hourly(t, func(t *testing.T, s *Saver, leads *atomic.Bool, dir string) {
		require.NoError(t, errors.Join(os.Remove(dir), os.WriteFile(dir, nil, 0o600)))
		leads.Store(true)
		time.Sleep(90 * time.Second)
		require.ErrorContains(t, s.Stats().Problem, "not a directory")
		require.EqualValues(t, 2, s.Stats().Failures)
		require.NoError(t, os.Remove(dir))
		time.Sleep(time.Minute)
		require.NoError(t, s.Stats().Problem)
		require.EqualValues(t, 1, s.Stats().Saves)
	})
}

type slowDisk struct{ io.Writer }

func (slowDisk) Sync() error {
	time.Sleep(time.Second)
	return nil
}

func TestPacedFile_PausesAfterEachSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		p := &pacedFile{ctx: t.Context(), file: slowDisk{io.Discard}, began: began}
		for range 6 {
			_, err := p.Write(make([]byte, paced.PieceBytes/2))
			require.NoError(t, err)
		}
		require.Equal(t, 6*time.Second, time.Since(began))
	})
}

func TestSaver_UnrestorableFilesDisplaceNoOthers(t *testing.T) {
	hourly(t, func(t *testing.T, s *Saver, leads *atomic.Bool, dir string) {
		s.maxBytes = 10
		leads.Store(true)
		time.Sleep(150 * time.Minute)
		require.ErrorContains(t, s.Stats().Problem, "too large to be restored")
		files, err := directory{dir, "c1"}.list()
		require.NoError(t, err)
		require.Len(t, files, 3)
	})
}

func TestSaver_RevocationsDisplaceNoScheduledFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := fsmtest.NewMachine()
		m.Start(nil)
		node, dir := &source{State: m.State}, directory{t.TempDir(), "c1"}
		s := New(Schedule{Every: time.Hour, Keep: 3, Dir: dir.path}, node, hclog.NewNullLogger())
		p := plan{due: time.Now()}
		for range 5 { // The first is due, and the others are ahead of the schedule.
			s.save(t.Context(), dir, &p)
			time.Sleep(time.Minute)
		}
		files, err := dir.list()
		require.NoError(t, err)
		require.Len(t, files, 2)
		require.Equal(t, 4*time.Minute, files[0].time.Sub(files[1].time))
		require.Equal(t, 55*time.Minute, time.Until(p.due))
	})
}

func TestSchedule_BoundsTheBytes(t *testing.T) {
	t.Parallel()
	for size, want := range map[int64]int{1: 48, 100: 10, 5000: 2} {
		require.Equal(t, want, Schedule{Keep: 48, MaxBytes: 1000}.filesToKeep(size))
	}
}
