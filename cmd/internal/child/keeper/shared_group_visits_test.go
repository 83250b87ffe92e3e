package keeper

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/testing/need"
)

func TestGroup_IsRemovedAfterAVisit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ visit, wait time.Duration }{
		"a short one":    {visit: 300 * time.Millisecond, wait: 300 * time.Millisecond},
		"one that hangs": {visit: time.Hour, wait: visitTimeout},
	} {
		g := fakeGroup(t, nil)
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			time.AfterFunc(c.visit, g.announceVisit())
			require.Empty(t, g.Remove(), name)
			require.InDelta(t, c.wait, time.Since(began), float64(2*time.Millisecond), name)
			require.NoDirExists(t, g.Pids, name)
			time.Sleep(c.visit)
		})
	}
}

// The file by which a keeper enters the group is a FIFO here, so the keeper stays in its visit.
func TestGroup_KeeperOfAGuestAnnouncesItsVisit(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	g := fakeGroup(t, nil)
	g.Unified = false
	require.NoError(t, unix.Mkfifo(filepath.Join(g.Pids, "tasks"), 0o600))
	guest := run(t, `true`, func(s *Spec) { s.Group, s.Guest = g, true })
	isEntering := func() bool { return strings.HasSuffix(guest.Hangs(), orInterpreter) }
	require.Eventually(t, isEntering, patience, 10*time.Millisecond)
	isAnnounced := func() bool {
		fd, locked := tryLock(g.Pids, unix.LOCK_EX)
		if locked {
			_ = unix.Close(fd)
		}
		return !locked
	}
	require.Eventually(t, isAnnounced, patience, 10*time.Millisecond)

	tasks, err := os.OpenFile(filepath.Join(g.Pids, "tasks"), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	require.NoError(t, err)
	defer tasks.Close()
	require.Contains(t, guest.end().Failure, errGroup.Error())
	require.False(t, isAnnounced())
}
