package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// fakeMpirun defines `on HOST LINE`, which starts a daemon as mpirun does.
const fakeMpirun = `on() { $OMPI_MCA_plm_rsh_agent "$@"; }; `

// TestMpirun has three hosts on one machine, of which the last two refuse exec.
func TestMpirun(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	a, _ := startHost(t, c, "a")
	b, _ := startHost(t, c, "b", "--no-exec")
	last, _ := startHost(t, c, "c", "--no-exec")
	agents := []*Program{a, b, last}
	c.joined(agents...)

	t.Run("runs once, launches in the held places, and ends with its exit code", func(t *testing.T) {
		const describe = `'echo $NODE_RANK ${RANK-no} ${LOCAL_RANK-no} $A $(pwd) >>$DIR/out; exit 7'`
		cwd := t.TempDir()
		dir := c.create(t, "once", 5, fakeMpirun+`cat $PRTE_MCA_prte_default_hostfile >>$DIR/out; on rank-2 `+describe+`
			on rank-4 `+describe+`; code=$?; on rank-3 true 2>$DIR/errs; on node7 true 2>>$DIR/errs; exit $code`,
			"--mpirun", "--env", "A=b", "--cwd", cwd)
		require.Regexp(t, `rank 0 on \w exited with code 7`, c.wait(t, 1, "once", "completed"))
		out, _ := os.ReadFile(filepath.Join(dir, "out"))
		require.Equal(t, fmt.Sprintf("localhost slots=2\nrank-2 slots=2\nrank-4 slots=1\n1 no no b %s\n2 no no b %[1]s\n", cwd), string(out))
		errs, _ := os.ReadFile(filepath.Join(dir, "errs"))
		require.Regexp(t, `(?s)rank 3 of world once holds no place.*"node7" does not run a rank`, string(errs))
		require.NotContains(t, c.history("once"), "exec:")
	})
	t.Run("starts a daemon once, which outlives the leader and the agents, and not the program", func(t *testing.T) {
		dir := c.create(t, "lives", 4, fakeMpirun+`on rank-2 'setsid sleep 1000 & echo $! >>$DIR/left; echo $$ >>$DIR/daemon
			until [ -e $DIR/go ]; do sleep 0.05; done; exit 5'; [ $? = 5 ]`, "--mpirun")
		processes := pids(t, c, dir, 2)
		c.must("world", "signal", "lives", "WINCH")
		c.must("cluster", "transfer-leader")
		for _, agent := range agents {
			agent.Kill()
			agent.Again()
		}
		c.joined(agents...)
		require.True(t, alive(processes[0]) && alive(processes[1]))
		touch(t, dir, "go")
		c.wait(t, 0, "lives", "completed")
		require.Equal(t, processes, pids(t, c, dir, 2))
		requireGone(t, c, processes)
	})
	t.Run("restarts when a held place is lost, and a stop ends the daemons", func(t *testing.T) {
		dir := c.create(t, "lost", 3, fakeMpirun+`on rank-2 'echo $$ $PPID >$DIR/$MUSTER_ATTEMPT; exec sleep 1000'; exec sleep 1000`,
			"--mpirun", "--restart", "all", "--backoff", "0s")
		require.NoError(t, syscall.Kill(pids(t, c, dir, 2)[1], syscall.SIGTERM))
		processes := pids(t, c, dir, 4)
		c.must("world", "stop", "lost")
		requireGone(t, c, processes)
	})
	t.Run("refuses settings that need a program in each rank", func(t *testing.T) {
		for flag, remedy := range map[string]string{
			"--restart=rank": "--restart all", "--on-failure=keep": "omit --on-failure", "--ready=join": "omit --ready", "--devices=1": "use --gpus",
		} {
			code, _, errs := c.Muster("world", "create", "bad", "--procs", "2", "--mpirun", flag, "--", "true")
			require.NotZero(t, code)
			require.Contains(t, errs, remedy)
		}
	})
	t.Run("Open MPI sums, after a killed process and a killed leader", func(t *testing.T) {
		need.Command(t, "install openmpi-bin", "mpirun.openmpi", "--version")
		need.Command(t, "run it as root, or allow user namespaces", "sh", "-c",
			`if [ "$(id -u)" = 0 ]; then unshare --uts true; else unshare --map-root-user --uts true; fi`)
		source, err := filepath.Abs("testdata/mpirun_sum.c")
		require.NoError(t, err)
		program := filepath.Join(t.TempDir(), "sum")
		if out, err := exec.Command("mpicc.openmpi", "-o", program, source).CombinedOutput(); err != nil {
			t.Skipf("install libopenmpi-dev (%v: %s)", err, out)
		}
		flags := []string{"--mpirun", "--restart", "all", "--backoff", "0s"}
		for _, v := range []string{
			"OMPI_ALLOW_RUN_AS_ROOT=1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1", "OMPI_MCA_mpi_yield_when_idle=1", "TMPDIR=" + t.TempDir(),
			"OMPI_MCA_oob_tcp_if_include=lo", "OMPI_MCA_btl_tcp_if_include=lo", "OMPI_MCA_btl_vader_backing_directory=" + t.TempDir(),
		} {
			flags = append(flags, "--env", v)
		}
		dir := c.create(t, "sum", 5, "exec mpirun.openmpi "+program, flags...)
		first := pids(t, c, dir, 5)
		require.NoError(t, syscall.Kill(first[3], syscall.SIGKILL))
		pids(t, c, dir, 10)
		requireGone(t, c, first)
		c.Leader().Kill()
		touch(t, dir, "go")
		c.wait(t, 0, "sum", "completed")
		c.Eventually("the output", func() bool { return strings.Count(c.must("logs", "sum/0"), "of 5: sum 10") == 5 })
		out := c.must("logs", "sum/0")
		for rank, local := range []int{1, 1, 5, 5, 4} {
			require.Contains(t, out, fmt.Sprintf("rank %d of 5: sum 10, in its place %d", rank, local))
		}
	})
}

// TestMpirun_InRun: the host of `muster run` accepts the launches of its own program, and no exec.
func TestMpirun_InRun(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--insecure")
	var machines []*Program
	for _, name := range []string{"a", "b"} {
		machines = append(machines, Start(t, name, "run", "--insecure", "--servers", c.Addresses(), "--world", "w",
			"--nnodes", "2", "-n", "2", "--mpirun", "--", "sh", "-c", fakeMpirun+`on rank-2 'echo place $NODE_RANK'`))
	}
	require.Zero(t, machines[0].Ended())
	require.Zero(t, machines[1].Ended())
	require.Contains(t, machines[0].Log()+machines[1].Log(), "[2] place 1")
}

// TestMpirun_AsUnixUser: other users cannot reach the binary of a test, nor its state directory.
func TestMpirun_AsUnixUser(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newPeoplePool(t)
	p.host(t, "a", []string{"ann"})
	ann := p.add(t, "ann", "--role", "user", "--unix-user", "ann")
	const script = `cat $OMPI_MCA_orte_default_hostfile && on rank-1 'id -un >$PUBLIC/user' && cat $PUBLIC/user`
	require.Equal(t, "localhost slots=1\nrank-1 slots=1\nann",
		strings.TrimSpace(ann.output(t, "w", fakeMpirun+script, "--mpirun", "--procs", "2", "--procs-per-host", "1")))
}
