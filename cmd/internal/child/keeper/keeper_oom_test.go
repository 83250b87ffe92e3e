package keeper

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
	"muster/cmd/testing/need"
)

const mockGroups = "mock-cgroup"

// useMockGroups lets this process use the control groups in its working directory, if that has any.
func useMockGroups() {
	if dir, _ := filepath.Abs(mockGroups); unix.Access(dir, unix.F_OK) == nil {
		cgroups = dir
	}
}

// withMockGroups runs a test in a process of its own, which shares some files with its keepers as
// their control groups.
func withMockGroups(t *testing.T, files map[string]string, test func()) {
	t.Parallel()
	if filepath.Base(cgroups) == mockGroups {
		test()
		return
	}
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, mockGroups, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	}
	self, err := os.Executable()
	require.NoError(t, err)
	inner := exec.CommandContext(t.Context(), self, "-test.v", "-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
	inner.Dir = dir
	out, err := inner.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "--- PASS: "+t.Name())
}

// container is the mount of cgroup 2 in a container with 64 MiB.
var container = map[string]string{"memory.stat": "anon 0\n", "memory.events": "oom_kill 0\n", "memory.max": "67108864\n"}

const containerIsFull = "out of memory: the limit is 64 MiB"

// count returns a command that sets the counter in one step, as the kernel does.
func count(kills int) string {
	return fmt.Sprintf("echo oom_kill %d 1<>%s/memory.events", kills, cgroups)
}

func setCount(t *testing.T, kills int) {
	require.NoError(t, exec.Command("sh", "-c", count(kills)).Run())
}

func TestOOM_OfTheProgram(t *testing.T) {
	need.RealTime(t) // a kill counts for oomWindow
	withMockGroups(t, container, func() {
		for i, c := range []struct{ end, want string }{
			{"kill -KILL $$", containerIsFull},
			{"exit 137", containerIsFull},
			{"exit 1", ""},
			{"kill -TERM $$", ""},
		} {
			require.Equal(t, c.want, run(t, count(i+1)+"; "+c.end).end().Failure, c.end)
		}
		require.Empty(t, run(t, "kill -KILL $$").end().Failure, "the kill was before its start")
	})
}

// The verdict does not depend on how long the other processes of the program take to end.
func TestOOM_WithLeftovers(t *testing.T) {
	need.RealTime(t) // a kill counts for oomWindow
	withMockGroups(t, container, func() {
		require.Equal(t, containerIsFull, run(t, `trap '' TERM; sleep 600 & `+count(1)+`; kill -KILL $$`).end().Failure)
	})
}

func TestOOM_NotAfterTheGrace(t *testing.T) {
	withMockGroups(t, container, func() {
		s := run(t, `trap '' TERM; echo up >$DIR/up; exec sleep 600`)
		s.file("up")
		setCount(t, 1)
		s.Stop(time.Millisecond, "it was stopped")
		got := s.end()
		require.EqualValues(t, syscall.SIGKILL, got.Signal)
		require.NotContains(t, got.Failure, "memory")
	})
}

// A busy machine may need longer to notice the other kill, so the test repeats with longer pauses.
func TestOOM_NotOfALaterKill(t *testing.T) {
	need.RealTime(t) // a kill counts for oomWindow
	for name, c := range map[string]struct {
		pause       time.Duration
		rank, agent bool
	}{
		"another process":  {pause: oomWindow + 2*oomPoll, agent: true},
		"without an agent": {pause: oomWindow + 2*oomPoll},
		"another rank":     {pause: oomWindow / 20, agent: true, rank: true},
	} {
		t.Run(name, func(t *testing.T) {
			withMockGroups(t, container, func() {
				failure := containerIsFull
				for kills := 1; failure != "" && kills <= 4; kills++ {
					s := run(t, `exec sleep 600`)
					program := s.status().Program
					kill := func() {
						if c.rank {
							require.Equal(t, containerIsFull, run(t, count(kills)+"; kill -KILL $$").end().Failure)
						} else {
							setCount(t, kills)
						}
						time.Sleep(c.pause << (kills - 1))
						require.NoError(t, unix.Kill(program, unix.SIGKILL))
					}
					if c.agent {
						kill()
					} else {
						s.restart(kill)
					}
					failure = s.end().Failure
				}
				require.Empty(t, failure)
			})
		})
	}
}

// A victim with much memory takes long to end. Here it stays a zombie for longer than oomWindow.
func TestOOM_OfASlowDeath(t *testing.T) {
	need.RealTime(t) // a kill counts for oomWindow
	withMockGroups(t, container, func() {
		program := exec.Command("sleep", "600")
		require.NoError(t, program.Start())
		judge := newOOMJudge(memoryGroup(), -1)
		judge.program = program.Process.Pid
		require.False(t, proc.IsKilled(judge.program))
		setCount(t, 1)
		require.NoError(t, program.Process.Kill())
		judge.recount(oomCounted)
		time.Sleep(oomWindow + oomPoll)
		require.True(t, proc.IsKilled(judge.program))
		judge.beforeKill()
		require.Error(t, program.Wait())
		require.Equal(t, containerIsFull, judge.verdict(unix.WaitStatus(unix.SIGKILL)))
	})
}

func killRecord(cause string, pid, score int) string {
	return fmt.Sprintf("3,801,9104,-;%s: Killed process %d (tail) total-vm:35532kB, UID:0 oom_score_adj:%d\n", cause, pid, score)
}

func TestOOM_InTheKernelsLog(t *testing.T) {
	withMockGroups(t, container, func() {
		const program, group, machine = 7, "Memory cgroup out of memory", "Out of memory"
		own, _ := oomScore()
		verdict := func(counted bool, record string) string {
			pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET, 0)
			require.NoError(t, err)
			defer unix.Close(pair[0])
			_, err = unix.Write(pair[1], []byte(record))
			require.NoError(t, err)
			require.NoError(t, unix.Close(pair[1]))
			judge := newOOMJudge(memoryGroup(), kernelLog(pair[0]))
			judge.program, judge.dying = program, counted
			return judge.verdict(unix.WaitStatus(unix.SIGKILL))
		}
		require.Equal(t, containerIsFull, verdict(true, killRecord(group, program, 1000)))
		require.Equal(t, containerIsFull, verdict(true, killRecord(group, 8, rankScore(own))), "its child")
		require.Equal(t, "out of memory: the machine has no more", verdict(true, killRecord(machine, program, 1000)))
		require.Empty(t, verdict(true, killRecord(group, 8, -1)), "no rank has that score")
		require.Empty(t, verdict(false, killRecord(group, 8, 1000)))
		if got := verdict(false, killRecord(group, program, 1000)); hasMachinePids() {
			require.Equal(t, "out of memory: its control group has reached its limit", got)
		} else {
			require.Empty(t, got)
		}
	})
}

func TestParseVictim(t *testing.T) {
	for record, want := range map[string]victim{
		killRecord("Out of memory", 7, -500):                          {pid: 7, score: -500, machine: true},
		"3,1,2,-;Killed process 7 (tail) total-vm:35532kB\n":          {pid: 7, score: math.MaxInt}, // Linux 4
		"11,1,2,-;Out of memory: Killed process 7 (by a program)\n":   {},
		"6,1,2,-;oom-kill:constraint=CONSTRAINT_MEMCG,task=a,pid=7\n": {},
	} {
		got, ok := parseVictim(record)
		require.Equal(t, want, got, record)
		require.Equal(t, want.pid != 0, ok, record)
	}
}

func TestMemoryLimit(t *testing.T) {
	const mib, none, limited = "1048576\n", "9223372036854771712\n", "the limit is 1 MiB"
	const stat1, limit1, above = "memory/memory.stat", "memory/memory.limit_in_bytes", "hierarchical_memory_limit "
	const unseen = machineIsFull + ", or a limit outside this container was reached"
	type files = map[string]string
	for name, c := range map[string]struct {
		groups string
		files  files
		want   string
	}{
		"2 in a container":      {"0::/\n", container, "the limit is 64 MiB"},
		"2 with a foreign path": {"0::/../docker/abc\n", container, "the limit is 64 MiB"},
		"2 in a pod":            {"0::/\n", files{"memory.stat": "", "memory.max": "max\n"}, unseen},
		"2 in a slice":          {"0::/a/b/c\n", files{"a/memory.max": mib, "a/b/memory.stat": "", "a/b/c/cgroup.procs": ""}, limited},
		"2 without a limit":     {"0::/a\n", files{"memory.stat": "", "a/memory.stat": "", "a/memory.max": "max\n"}, machineIsFull},
		"1 in a container":      {"4:memory:/docker/abc\n0::/\n", files{stat1: "", limit1: mib}, limited},
		"1 in a pod":            {"4:cpu,memory:/pod/abc\n", files{stat1: above + mib, limit1: none}, limited},
		"1 without a limit":     {"4:memory:/\n", files{stat1: above + none}, machineIsFull},
	} {
		t.Run(name, func(t *testing.T) {
			withMockGroups(t, c.files, func() { require.Equal(t, c.want, memoryLimit(memoryGroupOf(c.groups))) })
		})
	}
}

// The kernel kills one of two ranks in a real control group. Then the keeper kills the other one.
func TestProgram_OutOfMemory(t *testing.T) {
	need.RealTime(t) // it creates control groups
	group := filepath.Join(memoryGroup(), "muster-"+strconv.Itoa(os.Getpid()))
	if err := os.Mkdir(group, 0o755); err != nil {
		t.Skip("run it as root, with the right to create control groups:", err)
	}
	t.Cleanup(func() {
		require.Eventually(t, func() bool { return os.Remove(group) == nil }, patience, 5*time.Millisecond)
	})
	limited := false
	for _, limit := range []string{"memory.max", "memory.limit_in_bytes"} {
		limited = limited || os.WriteFile(filepath.Join(group, limit), []byte("33554432"), 0) == nil
	}
	if !limited {
		t.Skip("run it as root, in a control group whose children can limit memory")
	}
	enter := `echo $PPID >` + group + `/cgroup.procs; echo $$ >` + group + `/cgroup.procs; `
	other := run(t, enter+`echo up >$DIR/up; exec sleep 600`)
	other.file("up")
	status := run(t, enter+`exec tail /dev/zero`).end()
	require.EqualValues(t, syscall.SIGKILL, status.Signal)
	require.Equal(t, "out of memory: the limit is 32 MiB", status.Failure)
	other.Kill()
	require.Empty(t, other.end().Failure)
}

func TestRankScore(t *testing.T) {
	for agent, want := range map[int]int{-1000: 0, -500: 0, -100: 0, 0: 100, 200: 300, 998: 1000} {
		require.Equal(t, want, rankScore(agent), "agent %d", agent)
	}
}

// The first child of a program has the score already. The keeper returns to its own each time.
func TestProgram_IsPreferredAsVictim(t *testing.T) {
	own, known := oomScore()
	require.True(t, known)
	var starter Starter
	require.NoError(t, starter.Prepare(0))
	defer starter.Release()
	keepers := map[int]bool{}
	for range 2 {
		log := filepath.Join(t.TempDir(), "log")
		spec := Spec{Program: "sh", Args: []string{"-c", "cat /proc/self/oom_score_adj & wait"}, Log: log, ReservesMemory: true}
		// Without a directory, a slow read of the error file would retire the keeper.
		spec.Dir = filepath.Join(t.TempDir(), "rank")
		p, err := starter.Start(spec, "MUSTER_RUN="+log, nil)
		require.NoError(t, err)
		status, err := p.Wait(nil)
		require.NoError(t, err)
		p.Close()
		keepers[status.Keeper] = true
		for path, want := range map[string]int{log: rankScore(own), fmt.Sprintf("/proc/%d/oom_score_adj", status.Keeper): own} {
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			require.Equal(t, fmt.Sprintln(want), string(text), path)
		}
	}
	require.Len(t, keepers, 1)
}
