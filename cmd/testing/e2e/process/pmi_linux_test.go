package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// compileAllreduce builds testdata/allreduce.c with the compiler of an MPI.
func compileAllreduce(t *testing.T, compiler, packages string) (program string) {
	t.Helper()
	need.Command(t, "install "+packages, "sh", "-c", `echo '#include <mpi.h>' | "$0" -fsyntax-only -x c -`, compiler)
	program = filepath.Join(t.TempDir(), "allreduce")
	out, err := exec.Command(compiler, "-o", program, "testdata/allreduce.c").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}

// mpiDir is the DIR of allreduce.c.
type mpiDir string

func newMPIDir(t *testing.T, files ...string) mpiDir {
	dir := t.TempDir()
	for _, name := range files {
		touch(t, dir, name)
	}
	return mpiDir(dir)
}

func (d mpiDir) flag() string { return "--env=DIR=" + string(d) }

func (d mpiDir) remove(t *testing.T, name string) {
	require.NoError(t, os.Remove(filepath.Join(string(d), name)))
}

// read returns the complete lines that ranks have written.
func (d mpiDir) read(name string, attempt, ranks int) (lines []string) {
	for rank := range ranks {
		text, _ := os.ReadFile(filepath.Join(string(d), fmt.Sprintf("%s.%d.%d", name, attempt, rank)))
		if line, complete := strings.CutSuffix(string(text), "\n"); complete {
			lines = append(lines, line)
		}
	}
	return lines
}

func (d mpiDir) await(c *Cluster, name string, attempt, ranks int) []string {
	c.t.Helper()
	c.Eventually(fmt.Sprint("each ", name, " of attempt ", attempt), func() bool { return len(d.read(name, attempt, ranks)) == ranks })
	return d.read(name, attempt, ranks)
}

func startThreeHosts(t *testing.T, c *Cluster) (agents []*Program) {
	for _, name := range []string{"a", "b", "c"} {
		agent, _ := startHost(t, c, name)
		agents = append(agents, agent)
	}
	c.joined(agents...)
	return agents
}

func TestMPI_SurvivesLeaderRankAndAgents(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	program := compileAllreduce(t, "mpicc.mpich", "mpich and libmpich-dev")
	c := New(t, "--lease", "10s") // ranks spin, and a killed agent must return within it
	agents := startThreeHosts(t, c)
	dir := newMPIDir(t, "hold-init", "hold-end.1", "hold-end.2")
	c.succeeds("world", "create", "sum", "--procs", "5", "--procs-per-host", "2", "--restart", "all", "--backoff", "0s", dir.flag(), "--", program)
	want := []string{"15 with 2", "15 with 2", "15 with 2", "15 with 2", "15 with 1"}

	pids := dir.await(c, "pid", 1, 5)
	c.wait(t, 0, "sum", "live")
	c.awaitExec("sum/0")
	require.NotContains(t, c.succeeds("exec", "sum/0", "--", "env"), "PMI_")
	c.Leader().Kill()
	dir.remove(t, "hold-init")
	require.Equal(t, want, dir.await(c, "sum", 1, 5), "the leader was killed during the first barrier")

	pid, err := strconv.Atoi(pids[2])
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
	require.Equal(t, want, dir.await(c, "sum", 2, 5), "after a killed rank")

	agents[0].Signal(syscall.SIGHUP)
	agents[1].Kill()
	dir.remove(t, "hold-end.2")
	agents[1].Again()
	c.wait(t, 0, "sum", "completed")
	require.Empty(t, dir.read("pid", 3, 5), "MPI_Finalize needed no further attempt")

	dir = newMPIDir(t)
	file := filepath.Join(t.TempDir(), "job.yaml")
	require.NoError(t, os.WriteFile(file, []byte("procs: 2\nprocs-per-host: 2\ncommand: "+program), 0o600))
	c.succeeds("submit", "--wait", dir.flag(), "-f", file)
	require.Equal(t, []string{"3 with 2", "3 with 2"}, dir.read("sum", 1, 2), "as the command of a job file")
}

func TestMPI_Run(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	program := compileAllreduce(t, "mpicc.mpich", "mpich and libmpich-dev")
	run := func(t *testing.T, args ...string) (dir mpiDir, code int, log string) {
		dir = newMPIDir(t)
		launcher := Start(t, "run", slices.Concat([]string{"run", "-n", "2", dir.flag()}, args)...)
		return dir, launcher.Ended(), launcher.Log()
	}
	t.Run("a linked program in PATH", func(t *testing.T) {
		dir, code, log := run(t, "--env", "PATH="+filepath.Dir(program), "--restart", "rank", "--", "allreduce")
		require.Zero(t, code, log)
		require.Equal(t, []string{"3 with 2", "3 with 2"}, dir.read("sum", 1, 2))
		require.Contains(t, log, "use --restart all in place of --restart rank")
	})
	t.Run("turned off", func(t *testing.T) {
		dir, code, log := run(t, "--mpi=false", "--", program)
		require.Zero(t, code, log)
		require.Equal(t, []string{"1 with 1", "1 with 1"}, dir.read("sum", 1, 2))
	})
	t.Run("abort", func(t *testing.T) {
		_, code, log := run(t, "--", program, "7")
		require.Equal(t, 7, code, log)
		require.Contains(t, log, "it called MPI_Abort with code 7")
	})
	t.Run("Open MPI", func(t *testing.T) {
		launcher := Start(t, "run", "run", "-n", "2", "--", compileAllreduce(t, "mpicc.openmpi", "libopenmpi-dev"))
		require.Equal(t, 126, launcher.Ended())
		require.Regexp(t, "linked against Open MPI.*--mpirun", launcher.Log())
	})
}

// pmiShell defines `pmi LINE`, which leaves the response in $reply.
const pmiShell = `pmi() { echo "$*" >&$PMI_FD; read -r reply <&$PMI_FD; }
init() { pmi cmd=init pmi_version=1 pmi_subversion=1; pmi cmd=get_my_kvsname; kvs=kvsname=${reply##*=}; }
`

// TestPMI_Clients needs no MPI.
func TestPMI_Clients(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s")
	for _, name := range []string{"a", "b"} {
		startHost(t, c, name, "--slots", "16")
	}
	submit := func(script string, flags ...string) (code int, output string) {
		args := []string{"submit", "--wait", "--procs", "2", "--procs-per-host", "1", "--distinct-hosts"}
		code, out, errs := c.Muster(slices.Concat(args, flags, []string{"--", "sh", "-c", pmiShell + script})...)
		return code, out + errs
	}
	for name, test := range map[string]struct {
		script string
		code   int
		want   string
	}{
		"keys": {`init; for i in 1 2 3 4 5; do pmi cmd=put $kvs key=$PMI_RANK.$i value=$(printf "%01020d" 0) $PMI_RANK $i; done; pmi cmd=barrier_in
			pmi cmd=get $kvs key=1.5; got=$reply; pmi cmd=get $kvs key=PMI_process_mapping; pmi_map=${reply##*=}
			pmi cmd=get $kvs key=none; echo "$PMI_RANK of $PMI_SIZE:${got##*00} $pmi_map $reply"; pmi cmd=finalize`,
			0, "0 of 2: 1 5 (vector,(0,2,1)) cmd=get_result rc=-1"},
		"no finalize": {`init; [ $RANK = 1 ] || pmi cmd=barrier_in`, 1, "it exited without calling MPI_Finalize"},
		"no init":     {`[ $RANK = 1 ] || { init; pmi cmd=barrier_in; }`, 1, "has ended without calling MPI_Init"},
		"a flood":     {`init; value=$(printf "%01000d" 0); while pmi cmd=put $kvs key=k value=$value; do :; done; sleep 600`, 1, "more than 1 MiB of keys"},
		"deaf":        {`yes cmd=get_maxes >&$PMI_FD`, 1, "does not read its responses"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			code, output := submit(test.script, "--mpi")
			require.Equal(t, test.code, code, output)
			require.Contains(t, output, test.want)
		})
	}
	code, output := submit(`! env | grep ^PMI_`)
	require.Zero(t, code, output)
	code, output = submit("true", "--mpi", "--restart", "rank")
	require.NotZero(t, code)
	require.Contains(t, output, "use --restart all")
}

func TestMPI_Python(t *testing.T) {
	t.Parallel()
	python := filepath.Join(need.Conda(t, "mpich"), "bin", "python")
	const script = "from mpi4py import MPI; c = MPI.COMM_WORLD; print(f'{c.rank} has {c.allreduce(c.rank + 1)}')"
	c := New(t, "--lease", "10s")
	t.Run("run on two machines", func(t *testing.T) {
		var launchers []*Program
		for _, name := range []string{"x", "y"} {
			launchers = append(launchers, Start(t, name, "run", "--servers", c.Addresses(), "--world", "two",
				"--nnodes", "2", "-n", "2", "--mpi", "--", python, "-c", script))
		}
		for _, launcher := range launchers {
			require.Zero(t, launcher.Ended(), launcher.Log())
			require.Equal(t, 2, strings.Count(launcher.Log(), " has 10"), launcher.Log())
		}
	})
	startThreeHosts(t, c)
	out := c.succeeds("submit", "--wait", "--procs", "5", "--procs-per-host", "2", "--mpi", "--", python, "-c", script)
	require.Equal(t, 5, strings.Count(out, " has 15"), out)
}
