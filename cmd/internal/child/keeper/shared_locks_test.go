package keeper

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

var otherUser = &syscall.Credential{Uid: 65534, Gid: 65534}

func needOtherUser(t *testing.T) {
	need.Command(t, "run it as root", "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "test", "-x", os.TempDir())
}

func TestHold_StopsTmpfilesWithoutAnAgent(t *testing.T) {
	need.Command(t, "install systemd", "systemd-tmpfiles", "--version")
	t.Parallel()
	temp := t.TempDir()
	used, unused := filepath.Join(temp, "used"), filepath.Join(temp, "unused")
	require.NoError(t, os.Mkdir(used, 0o700))
	require.NoError(t, os.Mkdir(unused, 0o700))
	s := run(t, `echo 7 >`+used+`/progress; echo up >$DIR/up; exec sleep 600`, func(s *Spec) { s.SharedDir = used })
	s.file("up")
	s.Close()
	rule := filepath.Join(t.TempDir(), "age.conf")
	require.NoError(t, os.WriteFile(rule, []byte("d "+temp+" - - - 0\n"), 0o600))
	require.Eventually(t, func() bool {
		_ = exec.Command("systemd-tmpfiles", "--clean", rule).Run()
		_, err := os.Stat(unused)
		return os.IsNotExist(err)
	}, patience, 50*time.Millisecond)
	require.FileExists(t, filepath.Join(used, "progress"))
}

// Other cleaners compare times.
func TestHold_RenewsTimes(t *testing.T) {
	old := time.Now().Add(-240 * time.Hour)
	dir, outside := filepath.Join(t.TempDir(), "agent", "7"), filepath.Join(t.TempDir(), "outside")
	file := filepath.Join(dir, "progress")
	require.NoError(t, os.MkdirAll(dir, 0o700))
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	require.NoError(t, os.WriteFile(outside, nil, 0o600))
	require.NoError(t, os.Symlink(outside, filepath.Join(dir, "link")))
	synctest.Test(t, func(t *testing.T) {
		pass := func() {
			time.Sleep(TouchInterval)
			synctest.Wait()
		}
		release := NewHold(Spec{TempDir: dir}).keepFresh()
		for range 2 {
			paths := []string{filepath.Dir(dir), dir, file, outside}
			for _, path := range paths {
				require.NoError(t, os.Chtimes(path, old, old))
			}
			pass()
			for _, path := range paths {
				info, err := os.Stat(path)
				require.NoError(t, err)
				require.Equal(t, path != outside, info.ModTime().After(old.Add(time.Hour)), path)
			}
		}
		require.NoError(t, os.RemoveAll(filepath.Dir(dir)))
		pass()
		require.DirExists(t, dir)
		release()
		require.NoError(t, os.RemoveAll(dir))
		pass()
		require.NoDirExists(t, dir)
	})
}

func TestHold_SharesANewDirectory(t *testing.T) {
	needOtherUser(t)
	dir := filepath.Join(t.TempDir(), "shared")
	hold := NewHold(Spec{SharedDir: dir, User: otherUser})
	defer hold.Release()
	info, err := os.Stat(dir)
	require.NoError(t, err)
	require.Equal(t, []uint32{0o770, otherUser.Gid}, []uint32{uint32(info.Mode().Perm()), info.Sys().(*syscall.Stat_t).Gid})

	require.NoError(t, os.Chown(dir, int(otherUser.Uid), -1))
	_, err = HoldDir(nil, dir, nil)
	require.ErrorContains(t, err, "belongs to another user")
}
