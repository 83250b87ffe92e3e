package stacks

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

const patience = need.Patience

func startProcess(t *testing.T, command ...string) int {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return cmd.Process.Pid
}

// fakePySpy makes a script the only program in PATH.
func fakePySpy(t *testing.T, script string) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "py-spy"), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
	t.Setenv("PATH", dir)
}

func TestDump_SaysWhyItHasNoStack(t *testing.T) {
	// Virtual time stands still while py-spy runs, so no timeout can expire.
	synctest.Test(t, func(t *testing.T) {
		need.Command(t, "install python3", need.DebianPython, "-c", "import time")
		threads := threadsOf([]int{startProcess(t, "sleep", "600"), startProcess(t, need.DebianPython, "-c", "import time; time.sleep(600)")})
		sleep, python := threads[0], threads[1]
		s := Reader{Exec: &musterv1.Exec{Secrets: []*musterv1.SecretVariable{{Name: "KEY", Value: []byte("hunter2")}}}}
		require.Contains(t, sleep.dump(t.Context(), s).Stack, "(no Python stack: the program is not Python)")
		if _, err := os.ReadFile(sleep.path("stack")); errors.Is(err, os.ErrPermission) {
			require.Contains(t, sleep.dump(t.Context(), s).Stack, "(no kernel stack: the agent needs CAP_SYS_ADMIN")
		}

		t.Setenv("PATH", t.TempDir())
		require.Contains(t, python.dump(t.Context(), s).Stack, "(no Python stack: py-spy is not in the PATH of the agent; install it")
		require.Contains(t, s.Describe(t.Context(), Snapshot{threads: threads}), "(no Python stack: py-spy is not in the PATH",
			"the report of a stall")
		fakePySpy(t, "echo Error: no interpreter in hunter2 >&2; echo more >&2; exit 1")
		require.Contains(t, python.dump(t.Context(), s).Stack, "(no Python stack: py-spy failed: Error: no interpreter in ***)")
		fakePySpy(t, "echo train.py")
		require.Equal(t, "train.py\n", python.dump(t.Context(), s).Stack)
	})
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
		require.ErrorContains(t, pySpyFailure(c.err, c.complaint, c.scope), c.want)
	}
}

func TestDump_WithoutTheMainThread(t *testing.T) {
	need.RealTime(t) // py-spy and reads of /proc have timeouts
	need.Command(t, "install python3", need.DebianPython, "-c", "import ctypes")
	pid := startProcess(t, need.DebianPython, "-c", `import ctypes, threading, time
threading.Thread(target=time.sleep, args=(600,)).start()
ctypes.CDLL(None).pthread_exit(None)`)
	require.Eventually(t, func() bool {
		return readThread(pid, pid).state == 'Z' && threadsOf([]int{pid})[0].state == 'S'
	}, patience, 5*time.Millisecond)
	fakePySpy(t, `echo "$4"`)
	live := threadsOf([]int{pid})[0]
	dump := live.dump(t.Context(), Reader{})
	require.EqualValues(t, pid, dump.Pid)
	require.Contains(t, dump.Files, os.DevNull)
	require.Equal(t, strconv.Itoa(live.tid)+"\n", dump.Stack)

	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	require.Eventually(t, func() bool { return threadsOf([]int{pid})[0].isStopped() }, patience, 5*time.Millisecond)
}

// TestDump_Python: the stack comes from py-spy, without secret values.
func TestDump_Python(t *testing.T) {
	need.RealTime(t) // py-spy and reads of /proc have timeouts

	need.Command(t, "install python3", "python3", "-c", "import time") // it may be a shim without a Python
	python := exec.CommandContext(t.Context(), "python3", "-c", "import time; time.sleep(100)")
	require.NoError(t, python.Start())
	t.Cleanup(func() { _ = python.Wait() })
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\n[ \"$*\" = 'dump --nonblocking --pid %d' ] && echo train.py --key hunter2", python.Process.Pid)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "py-spy"), []byte(script), 0o700))
	t.Setenv("PATH", dir)
	main := readThread(python.Process.Pid, python.Process.Pid)
	require.Eventually(t, main.isPython, time.Minute, time.Millisecond)
	for want, value := range map[string][]byte{"train.py --key ***": []byte("hunter2"), "withheld": nil} {
		s := Reader{Exec: &musterv1.Exec{Secrets: []*musterv1.SecretVariable{{Name: "KEY", Value: value}}}}
		require.NotContains(t, s.Describe(t.Context(), Snapshot{threads: []thread{main}}), "hunter2", "the report of a stall")
		dump := main.dump(t.Context(), s)
		require.Contains(t, dump.Stack, want)
		require.NotContains(t, dump.String(), "hunter2")
	}

	// Without py-spy, the kernel names the function in which the process waits. Root gets its stack.
	t.Setenv("PATH", t.TempDir())
	if main.file("wchan") == "" && main.file("stack") == "" {
		t.Skip("run it as root, on a kernel that shows stacks in /proc")
	}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		require.Regexp(c, "sleep|select|poll", main.dump(t.Context(), Reader{}).Stack)
	}, patience, 10*time.Millisecond)
}

func TestSpy_HasOnlyTheRightsOfTheProgram(t *testing.T) {
	dir, s, uid := t.TempDir(), Reader{}, os.Getuid()
	if uid == 0 {
		s.User, uid = &machine.User{Credential: syscall.Credential{Uid: 65534, Gid: 65534}}, 65534
	}
	script := "#!/bin/sh\necho $(id -u) $MUSTER_TOKEN; head -c 1000000 /dev/zero"
	require.NoError(t, errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.WriteFile(filepath.Join(dir, "py-spy"), []byte(script), 0o755)))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("MUSTER_TOKEN", "token")
	probe := exec.Command(filepath.Join(dir, "py-spy"))
	if s.User != nil {
		probe.SysProcAttr = &syscall.SysProcAttr{Credential: &s.User.Credential}
		allowTracing(probe.SysProcAttr)
	}
	if err := probe.Run(); err != nil {
		t.Skip("run it as an ordinary user, or as root with CAP_SETUID and CAP_SYS_PTRACE:", err)
	}
	var stack string
	require.Eventually(t, func() bool { stack, _ = s.stack(t.Context(), 1); return stack != "" }, patience, time.Millisecond)
	require.Equal(t, fmt.Sprintln(uid), strings.TrimRight(stack, "\x00"))
	require.Equal(t, machine.MaxToolOutput, len(stack))
}

// A Python program is described by py-spy if the host has it and it answers in time.
func TestDescribe_Python(t *testing.T) {
	need.RealTime(t) // py-spy and reads of /proc have timeouts
	dir := t.TempDir()
	sleep, err := exec.LookPath("sleep")
	require.NoError(t, err)
	binary, err := os.ReadFile(sleep)
	require.NoError(t, err)
	python := filepath.Join(dir, "python3")
	require.NoError(t, os.WriteFile(python, binary, 0o700))
	program := exec.Command(python, "1000")
	require.NoError(t, program.Start())
	t.Cleanup(func() {
		_ = program.Process.Kill()
		_ = program.Wait()
	})
	pid := program.Process.Pid
	require.Eventually(t, func() bool {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		return strings.Contains(string(stat), "(python3) S")
	}, patience, time.Millisecond)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for _, c := range []struct{ spy, want, not string }{
		{`echo "train (train.py:3) $*"`, "train (train.py:3) dump --nonblocking --pid " + strconv.Itoa(pid), "kernel stack"},
		{`echo half; exit 1`, "(python3) is sleeping", "half"},
		{`echo half; exec sleep 1000`, "(python3) is sleeping", "half"},
		{`yes | head -c 10000`, "y\ny\n", ""},
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "py-spy"), []byte("#!/bin/sh\n"+c.spy+"\n"), 0o700))
		text := Reader{}.Describe(t.Context(), Snapshot{threads: threadsOf([]int{pid})})
		require.Contains(t, text, c.want)
		require.LessOrEqual(t, len(text), maxStack)
		if c.not != "" {
			require.NotContains(t, text, c.not)
		}
	}
}
