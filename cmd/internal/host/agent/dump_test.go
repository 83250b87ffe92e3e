package agent

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

func startProcess(t *testing.T, command ...string) int {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return cmd.Process.Pid
}

// fakeSpy makes a script the only program in PATH.
func fakeSpy(t *testing.T, script string) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "py-spy"), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
	t.Setenv("PATH", dir)
}

func TestDump_SaysWhyItHasNoStack(t *testing.T) {
	need.Command(t, "install python3", need.DebianPython, "-c", "import time")
	threads := threadsOf([]int{startProcess(t, "sleep", "600"), startProcess(t, need.DebianPython, "-c", "import time; time.sleep(600)")})
	sleep, python := threads[0], threads[1]
	s := spy{exec: &musterv1.Exec{Secrets: []*musterv1.SecretVariable{{Name: "KEY", Value: []byte("hunter2")}}}}
	require.Contains(t, sleep.dump(t.Context(), s).Stack, "(no Python stack: the program is not Python)")
	if _, err := os.ReadFile(sleep.path("stack")); errors.Is(err, os.ErrPermission) {
		require.Contains(t, sleep.dump(t.Context(), s).Stack, "(no kernel stack: the agent needs CAP_SYS_ADMIN")
	}

	t.Setenv("PATH", t.TempDir())
	require.Contains(t, python.dump(t.Context(), s).Stack, "(no Python stack: py-spy is not in the PATH of the agent; install it")
	require.Contains(t, describe(t.Context(), threads, s), "(no Python stack: py-spy is not in the PATH", "the report of a stall")
	fakeSpy(t, "echo Error: no interpreter in hunter2 >&2; echo more >&2; exit 1")
	require.Contains(t, python.dump(t.Context(), s).Stack, "(no Python stack: py-spy failed: Error: no interpreter in ***)")
	fakeSpy(t, "echo train.py")
	require.Equal(t, "train.py\n", python.dump(t.Context(), s).Stack)
}

func TestSpyFailure(t *testing.T) {
	const denied = "Permission Denied: Try running again with elevated permissions"
	exited := errors.New("exit status 1")
	for _, c := range []struct {
		err       error
		complaint string
		scope     int
		want      string
	}{
		{exited, denied, 0, "no permission to read the process; run the agent as root with CAP_SYS_PTRACE"},
		{exited, denied, 1, "kernel.yama.ptrace_scope is 1); set that to 0"},
		{exited, denied, 3, "forbids all debuggers"},
		{&os.PathError{Op: "fork/exec", Err: syscall.EPERM}, "", 2, "kernel.yama.ptrace_scope is 2"},
		{&os.PathError{Op: "fork/exec", Err: syscall.EACCES}, "", 1, "may not run py-spy"},
		{exited, "", 1, "py-spy failed: exit status 1"},
	} {
		require.ErrorContains(t, spyFailure(c.err, c.complaint, c.scope), c.want)
	}
}

func TestDump_WithoutTheMainThread(t *testing.T) {
	need.Command(t, "install python3", need.DebianPython, "-c", "import ctypes")
	pid := startProcess(t, need.DebianPython, "-c", `import ctypes, threading, time
threading.Thread(target=time.sleep, args=(600,)).start()
ctypes.CDLL(None).pthread_exit(None)`)
	require.Eventually(t, func() bool {
		return readThread(pid, pid).state == 'Z' && threadsOf([]int{pid})[0].state == 'S'
	}, patience, 5*time.Millisecond)
	fakeSpy(t, `echo "$4"`)
	live := threadsOf([]int{pid})[0]
	dump := live.dump(t.Context(), spy{})
	require.EqualValues(t, pid, dump.Pid)
	require.Contains(t, dump.Files, os.DevNull)
	require.Equal(t, strconv.Itoa(live.tid)+"\n", dump.Stack)

	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	require.Eventually(t, func() bool { return threadsOf([]int{pid})[0].isStopped() }, patience, 5*time.Millisecond)
}
