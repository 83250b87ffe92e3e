package keeper

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/testing/need"
)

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
		fd, locked := cgroupfs.TryLock(g.Pids, unix.LOCK_EX)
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
