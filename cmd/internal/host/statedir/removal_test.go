package statedir

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	"muster/cmd/testing/need"
)

// The removal of a rank's files hangs, and its agent exits meanwhile. The test is not parallel,
// since the child of another test would hold the lock between its fork and its exec.
func TestStateDir_NextAgentFinishesARemoval(t *testing.T) {
	d := openStateDir(t)
	require.NoError(t, os.Mkdir(d.RankDir(1), 0o700))
	shared, err := d.Share(1, &machine.User{Credential: syscall.Credential{Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())}})
	require.NoError(t, err)
	gone := filepath.Join(d.path, "ranks", gonePrefix+"1")
	require.NoError(t, os.Rename(d.RankDir(1), gone))
	d.Aside(gone, 0, func() { <-t.Context().Done() })
	require.False(t, d.HasRanks())
	require.NoError(t, d.Close())
	require.DirExists(t, shared)

	next, err := Open(d.path)
	require.NoError(t, err)
	defer next.Close()
	require.False(t, next.HasRanks())
	require.Eventually(t, func() bool { return syscall.Access(gone, 0) != nil }, need.Patience, time.Millisecond)
	require.NoDirExists(t, filepath.Dir(shared))
}
