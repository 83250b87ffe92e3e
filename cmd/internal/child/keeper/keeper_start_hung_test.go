package keeper

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/testing/need"
)

// badFiles have a command that makes $F something that a path must not be.
var badFiles = map[string]string{
	"FIFO": "mkfifo -m 755 $F", "device": "ln -s /dev/zero $F", "loop": "ln -s $F $F", "terabyte": "truncate -s 1T $F; chmod 755 $F",
}

func TestBadFiles_GetACauseWithTheirPath(t *testing.T) {
	t.Parallel()
	for kind, create := range badFiles {
		path := filepath.Join(t.TempDir(), kind)
		require.NoError(t, exec.Command("sh", "-ec", "F=$0; "+create, path).Run())
		for _, use := range []func(*Spec){func(s *Spec) { s.Program = path }, func(s *Spec) { s.WorkingDirectory = path }} {
			status := run(t, "", use).end()
			require.Contains(t, status.Failure, path)
			require.True(t, status.Code == CodeCannotRun && !status.HostFault, "%+v", status)
		}
		s := run(t, "F=$TORCHELASTIC_ERROR_FILE; "+create+"; exit 3")
		require.Contains(t, s.end().Error, `cannot read the error file "`+s.spec.Dir+`/error.json"`, kind)
	}
}

func TestHungStart_ObeysAStop(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	t.Parallel()
	// The keeper checks one interpreter itself. Only execve finds the interpreter of that.
	for _, hangsIn := range []string{"stat", "execve"} {
		t.Run(hangsIn, func(t *testing.T) {
			t.Parallel()
			dir, hung := t.TempDir(), need.DeadMount(t)+"/python"
			require.NoError(t, exec.Command("sh", "-ec", `cd $0; echo "#!$1" >stat; echo "#!$0/stat" >execve; chmod +x *`, dir, hung).Run())
			s := run(t, "", func(s *Spec) { s.Program = filepath.Join(dir, hangsIn) })
			s.restart(func() {}) // before its first status
			if hangsIn == "execve" {
				hung = s.spec.Program + orInterpreter
			}
			require.Eventually(t, func() bool { return s.Hangs() == hung }, patience, 5*time.Millisecond)
			s.Signal(s.spec.StopSignal) // there is no program that could get it
			s.StopNow(time.Hour)
			status := s.end()
			require.True(t, status.Ordered && !status.Started && !status.HostFault, "%+v", status)
			require.Equal(t, describeHang(hung), status.Failure)
		})
	}
}

// A FUSE mount that ends fails its calls, so the search goes on with the next entry of PATH.
func TestHungStart_WhenTheMountReturns(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	t.Parallel()
	dead := need.DeadMount(t)
	start := func(startBy time.Duration) *script {
		return run(t, "echo >$DIR/ran", func(s *Spec) { s.Env, s.StartBy = append(s.Env, "PATH="+dead+":/bin"), startBy })
	}
	patient, late, stopped := start(0), start(Uptime()), start(0)
	for _, s := range []*script{patient, late, stopped} {
		require.Eventually(t, func() bool { return s.Hangs() != "" }, patience, 5*time.Millisecond)
	}
	stopped.Kill()
	pid := stopped.end().Keeper
	require.NoError(t, unix.Unmount(dead, unix.MNT_FORCE|unix.MNT_DETACH))
	require.True(t, patient.end().Started)
	require.Empty(t, patient.Hangs())
	require.True(t, late.end().Late)
	stored, err := readStatus(late.spec.Dir)
	require.NoError(t, err)
	require.Zero(t, stored, "the next agent must start it")
	require.Eventually(t, func() bool { return unix.Kill(pid, 0) != nil }, patience, 5*time.Millisecond)
	require.NoFileExists(t, filepath.Join(filepath.Dir(stopped.spec.Dir), "ran"))
}
