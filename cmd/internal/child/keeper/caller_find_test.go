package keeper

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// find returns the keeper with a process id, if Find does.
func find(pid int, except ...*Program) (Found, bool) {
	all := Find(except)
	if i := slices.IndexFunc(all, func(f Found) bool { return f.Pid == pid }); i >= 0 {
		return all[i], true
	}
	return Found{}, false
}

func TestFind_KeeperWithoutItsDirectory(t *testing.T) {
	t.Parallel()
	s := run(t, `trap 'echo saved >$DIR/saved; exit' USR1; echo >$DIR/ready; while :; do sleep 0.05; done`,
		func(s *Spec) { s.Claim, s.StopSignal, s.Keep = "host a", syscall.SIGUSR1, time.Hour })
	pid := s.status().Keeper
	dir, err := filepath.EvalSymlinks(s.spec.Dir)
	require.NoError(t, err)
	var found Found
	require.Eventually(t, func() bool {
		found, _ = find(pid)
		_, err := os.Stat(filepath.Join(dir, "..", "ready"))
		return found.Claim == "host a" && err == nil
	}, patience, 20*time.Millisecond)
	require.Equal(t, dir, found.Dir)
	require.True(t, found.HasAgent() && s.Kept())
	_, listed := find(pid, s.Program)
	require.False(t, listed)

	require.NoError(t, os.RemoveAll(dir))
	s.Close()
	require.Eventually(t, func() bool { return !found.HasAgent() }, patience, 10*time.Millisecond)
	found, _ = find(pid)
	require.Equal(t, []string{"", dir}, []string{found.Dir, found.RemovedDir})
	require.True(t, found.Running())
	found.Dismiss()
	require.Eventually(t, func() bool { return !found.Running() }, patience, 10*time.Millisecond)
	require.FileExists(t, filepath.Join(dir, "..", "saved"))
}

// TestFind_OnlyOwnUser: two processes have the name and the open FIFO of a keeper.
func TestFind_OnlyOwnUser(t *testing.T) {
	t.Parallel()
	need.Command(t, "run as root, with setpriv of util-linux", "setpriv", "--reuid", "65534", "--clear-groups", "true")
	for uid, want := range map[uint32]bool{0: true, 65534: false} {
		dir := t.TempDir()
		require.NoError(t, MakeDir(dir))
		news, err := os.OpenFile(filepath.Join(dir, newsFile), os.O_RDWR, 0)
		require.NoError(t, err)
		defer news.Close()
		cmd := exec.Command("sh", "-c", "printf rank-keeper >/proc/self/comm; echo; read line")
		cmd.Dir, cmd.Stdin, cmd.SysProcAttr = "/", news, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid}}
		out, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		_, _ = out.Read(make([]byte, 1))
		_, listed := find(cmd.Process.Pid)
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		require.Equal(t, want, listed, uid)
	}
}
