package machine

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/testing/need"
)

func TestRemoveTree_TakesOnlyWhatItsProgramHasMade(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	t.Parallel()
	dir := t.TempDir()
	need.Command(t, "set TMPDIR to a file system with times of birth", "sh", "-c", `[ "$(stat -c %W .)" != 0 ]`)
	runtime.LockOSThread() // the mounts end with the thread
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		t.Skip("run it as root:", err)
	}
	require.NoError(t, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	build := exec.Command("sh", "-ec", `mkdir others roots; sleep 0.05 # beyond a tick of the clock that stamps files
		mkdir -p data outer/private; mv others roots outer/private; touch data/file; chmod 711 outer; cd outer/private
		mkdir own mounted container; touch container/file own/file others/file roots/file; ln -s ../../data link; chmod 500 own
		chown -R 42001 . ../../data; chown 42002 others container; chown 0 roots; mount --bind ../../data mounted`)
	build.Dir = dir
	require.NoError(t, build.Run())
	private := filepath.Join(dir, "outer/private")
	defer func() { require.NoError(t, unix.Unmount(private+"/mounted", unix.MNT_DETACH)) }()

	before, err := os.Stat(dir + "/data")
	require.NoError(t, err)
	hold := keeper.NewHold(keeper.Spec{Dir: private})
	hold.Touch()
	hold.Release()
	after, err := os.Stat(dir + "/data")
	require.NoError(t, err)
	require.Equal(t, before.ModTime(), after.ModTime(), "a hold enters no mount either")

	require.Error(t, RemoveTree(filepath.Dir(private)))
	left, _ := filepath.Glob(private + "/*/file")
	require.Equal(t, []string{private + "/mounted/file", private + "/others/file", private + "/roots/file"}, left)
}

func TestRemoveTree_NeedsFewDescriptors(t *testing.T) {
	top := filepath.Join(t.TempDir(), "top")
	deep := top
	for range 500 {
		deep += "/d"
	}
	require.NoError(t, os.MkdirAll(deep, 0o700))
	var limit unix.Rlimit
	require.NoError(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	require.NoError(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 100, Max: limit.Max}))
	err := RemoveTree(top)
	require.NoError(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit))
	require.NoError(t, err)
	require.NoDirExists(t, top)
}
