package agent

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/keeper"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
	"muster/transport/client"
)

// TestRunLog queries a log that was rotated twice, before and after the next run sets it aside.
func TestRunLog(t *testing.T) {
	logs := Logs{Dir: t.TempDir()}
	a := &Agent{cfg: Config{Output: logs}}
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1, ClusterId: "c"}
	path, _, err := logs.Open(order)
	require.NoError(t, err)
	write := func(path, text string, marks ...int64) {
		encoded, err := binary.Append(nil, binary.LittleEndian, marks)
		require.NoError(t, errors.Join(err, os.WriteFile(path, []byte(text), 0o600), os.WriteFile(keeper.TimesOf(path), encoded, 0o600)))
	}
	write(keeper.RotatedLog(path), "a\nb\nc", 100, 10, 102, 20)
	write(path, "c\nd\n", 105, 30, 107, 40)
	for range 2 {
		for q, want := range map[*musterv1.OutputQuery]string{
			{}:                          "100 a\nb\ncc\nd\n []",
			{Offset: 106}:               "106 \nd\n []",
			{Offset: math.MaxInt64}:     "109  []",
			{LastLines: new(uint32(0))}: "109  []",
			{LastLines: new(uint32(2))}: "104 cc\nd\n []",
			{UntilUnixMs: 35}:           "100 a\nb\ncc\n [10 20 30]",
			{UntilUnixMs: 5}:            "100  []",
		} {
			q.Run = &musterv1.OutputRun{World: "w", Generation: 1, ClusterId: "c", Serial: 1}
			got, err := a.Query(t.Context(), q)
			require.NoError(t, err)
			require.Equal(t, want, fmt.Sprintf("%d %s %v", got.Excerpt.Offset, got.Excerpt.Data, got.Excerpt.UnixMs), "%v", q)
		}
		_, _, err = logs.Open(order)
		require.NoError(t, err)
	}
	require.NoError(t, os.Symlink("/etc/passwd", path))
	require.Empty(t, logs.LastLines(order))
	for run, want := range map[*musterv1.OutputRun]string{
		{World: ".."}:                      "malformed",
		{World: "w", ClusterId: "c/../.."}: "malformed",
		{World: "w", Generation: 1, ClusterId: "c", Serial: 2}: "symbolic links",
		{World: "w", Generation: 1, ClusterId: "c", Serial: 3}: "no longer has",
	} {
		_, err := a.Query(t.Context(), &musterv1.OutputQuery{Run: run})
		require.ErrorContains(t, err, want)
	}
}

// TestDump_Python: the stack comes from py-spy, without secret values.
func TestDump_Python(t *testing.T) {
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
		s := spy{exec: &musterv1.Exec{Secrets: []*musterv1.SecretVariable{{Name: "KEY", Value: value}}}}
		require.NotContains(t, describe(t.Context(), []thread{main}, s), "hunter2", "the report of a stall")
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
		require.Regexp(c, "sleep|select|poll", main.dump(t.Context(), spy{}).Stack)
	}, time.Minute, 10*time.Millisecond)
}

// TestRecent_KeepsTheEnd: offsets count all output, and memory is bounded.
func TestRecent_KeepsTheEnd(t *testing.T) {
	var r Recent
	var all []byte
	for i, n := range []int{0, 1, 100, bounds.MaxTail - 1, bounds.MaxTail - 1, 7, 5 * bounds.MaxTail, 3} {
		part := []byte(strings.Repeat(fmt.Sprint(i), n))
		_, _ = r.Write(part)
		all = append(all, part...)
		e, err := r.log().readMarked(0, int64(len(all)))
		require.NoError(t, err)
		require.Equal(t, string(all[e.Offset:]), string(e.Data))
		require.GreaterOrEqual(t, len(e.Data), min(len(all), bounds.MaxTail))
		require.Less(t, len(r.data), 2*bounds.MaxTail)
	}
}

func TestSpy_HasOnlyTheRightsOfTheProgram(t *testing.T) {
	dir, s, uid := t.TempDir(), spy{}, os.Getuid()
	if uid == 0 {
		s.user, uid = &User{Credential: syscall.Credential{Uid: 65534, Gid: 65534}}, 65534
	}
	script := "#!/bin/sh\necho $(id -u) $MUSTER_TOKEN; head -c 1000000 /dev/zero"
	require.NoError(t, errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.WriteFile(filepath.Join(dir, "py-spy"), []byte(script), 0o755)))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("MUSTER_TOKEN", "token")
	probe := exec.Command(filepath.Join(dir, "py-spy"))
	if s.user != nil {
		probe.SysProcAttr = &syscall.SysProcAttr{Credential: &s.user.Credential}
		allowTracing(probe.SysProcAttr)
	}
	if err := probe.Run(); err != nil {
		t.Skip("run it as an ordinary user, or as root with CAP_SETUID and CAP_SYS_PTRACE:", err)
	}
	var stack string
	require.Eventually(t, func() bool { stack, _ = s.stack(t.Context(), 1); return stack != "" }, time.Minute, time.Millisecond)
	require.Equal(t, fmt.Sprintln(uid), strings.TrimRight(stack, "\x00"))
	require.Equal(t, maxSpyOutput, len(stack))
}

// TestOutput_OfTheThirdRun: the logs of the first two runs were deleted.
func TestOutput_OfTheThirdRun(t *testing.T) {
	a := &Agent{cfg: Config{Output: Logs{Dir: t.TempDir()}}, runs: map[uint64]*run{7: {}}}
	third := &tracked{run: &musterv1.OutputRun{World: "w", Order: 7, Serial: 3}}
	third.path, _ = a.pathOf(third.run)
	require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(third.path), 0o700), os.WriteFile(third.path, nil, 0o600)))

	a.tracked = map[uint64]*tracked{7: third}
	a.renaming.Lock() // a silent rank ends without opening its log
	a.endOutput(&client.Rank{Number: 7})
	a.renaming.Unlock()
	require.Empty(t, a.tracked)

	require.NoError(t, os.WriteFile(third.path, []byte("text"), 0o600))
	require.Equal(t, "text", string(a.tailOf(third, 10).GetData()))
	require.NoError(t, errors.Join(os.Rename(third.path, earlierLog(third.path, 3)), os.WriteFile(third.path, nil, 0o600)))
	require.False(t, third.isSilent(), "the empty log is that of the next run")
}
