package process

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestRun_ReportsRestarts: each machine names each failure once.
func TestRun_ReportsRestarts(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	requireOnce := func(t *testing.T, p *Program, patterns ...string) {
		t.Helper()
		require.Zero(t, p.Ended(), p.Log())
		for _, pattern := range patterns {
			require.Len(t, regexp.MustCompile("(?m)^muster: "+pattern).FindAllString(p.Log(), -1), 1, "%s in\n%s", pattern, p.Log())
		}
		require.Equal(t, len(patterns), strings.Count(p.Log(), "muster: restarting"), p.Log())
	}
	t.Run("all, on two machines", func(t *testing.T) {
		const script = `case $MUSTER_ATTEMPT/$RANK in 1/3) kill -KILL $$;; 2/0) echo NaN; exit 7;; 3/*) ;; *) exec sleep 1000;; esac`
		for _, p := range newSlurmJob(t, 2, "--restart", "all", "--backoff", "0s").startAll(script) {
			requireOnce(t, p, "restarting: rank 3 on 127.0.0.2 was ended by SIGKILL$", "restarting: rank 0 on 127.0.0.1 exited with code 7: NaN$")
		}
	})
	t.Run("rank", func(t *testing.T) {
		p := Start(t, "run", "run", "-n", "2", "--restart", "rank", "--backoff", "0s", "--cwd", t.TempDir(), "--",
			"sh", "-c", `test -e $RANK || { : >$RANK; exit 1$RANK; }`)
		requireOnce(t, p, "restarting: rank 0 on .* exited with code 10$", "restarting: rank 1 on .* exited with code 11$")
	})
	t.Run("a hang", func(t *testing.T) {
		p := Start(t, "run", "run", "--restart", "all", "--backoff", "0s", "--hang-after", "500ms", "--on-hang", "restart", "--",
			"sh", "-c", `test $MUSTER_ATTEMPT = 2 || { echo 1 >$MUSTER_PROGRESS; exec sleep 1000; }`)
		requireOnce(t, p, ".*rank 0 on .* has made no progress for ")
	})
}

func TestRun_ReportsStalls(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := Start(t, "run", "run", "--hang-after", "500ms", "--", "sh", "-c", `echo 4 >$MUSTER_PROGRESS; exec sleep 1000`)
	requireText(t, p, "since step 4", 1)
	require.Regexp(t, "(?m)^muster: rank 0 on .* has made no progress for ", p.Log())
	require.Equal(t, 143, p.Stop())
}

// TestRun_InsideARank: the inner job has a cluster of its own, and other commands reach the outer
// one.
func TestRun_InsideARank(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	script := Binary(t) + ` run -n 2 -- sh -c 'echo "inner $RANK/$WORLD_SIZE"' && ` + Binary(t) + ` world get "$MUSTER_WORLD"`
	t.Run("below srun", func(t *testing.T) {
		for node, p := range newSlurmJob(t, 2, "--timeout", "1m").startAll(`test $LOCAL_RANK = 1 || { ` + script + `; }`) {
			require.Zero(t, p.Ended(), p.Log())
			require.Contains(t, p.Log(), fmt.Sprintf("[%d] [1] inner 1/2\n", 2*node))
			require.Contains(t, p.Log(), "Status:")
		}
	})
	t.Run("of a pool", func(t *testing.T) {
		c := OneServer(t)
		startHost(t, c, "a")
		dir := c.create(t, "outer", 1, "{ "+script+"; } >$DIR/out 2>&1")
		c.wait(t, 0, "outer", "completed")
		out, err := os.ReadFile(dir + "/out")
		require.NoError(t, err)
		require.Contains(t, string(out), "[1] inner 1/2\n")
		require.Contains(t, string(out), "Status:")
	})
}

// TestRun_RanksFollowSlurmsNodes: JAX looks for rank 0 on the first node, whose name need not come
// first in the alphabet.
func TestRun_RanksFollowSlurmsNodes(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	j := newSlurmJob(t, 2)
	var all []*Program
	for i := range 2 {
		all = append(all, j.startCommand(9+i, "SLURM_JOB_NODELIST=127.0.0.[9-10]", "SLURM_NTASKS=2", fmt.Sprint("SLURM_PROCID=", i),
			Binary(t), "run", "-n", "2", "--", "sh", "-c", `echo "task $SLURM_PROCID of $SLURM_NTASKS"`))
	}
	for i, p := range all {
		require.Zero(t, p.Ended(), p.Log())
		require.Contains(t, p.Log(), fmt.Sprintf("[%d] task %[1]d of 4\n", 2*i+1))
	}
}

func TestRun_HeadPortOfAnOutgoingConnection(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	defer conn.Close()
	p := Start(t, "run", "run", "--head", conn.LocalAddr().String(), "--start-timeout", "100ms", "--", "true")
	require.Equal(t, 1, p.Ended(), p.Log())
	require.Contains(t, p.Log(), "probably by an outgoing connection")
}

func TestRanksOutnumberProcessors(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "install util-linux, and allow processor 0", "taskset", "-c", "0", "true")
	if runtime.NumCPU() == 1 {
		t.Skip("run it with two processors")
	}
	const warning = "2 ranks share only 1 of this machine's "
	bound := func(args ...string) *Program {
		return startBinary(t, "taskset", args[0], append([]string{"-c", "0", Binary(t)}, args...)...)
	}
	p := bound("run", "-n", "2", "--", "true")
	require.Zero(t, p.Ended(), p.Log())
	require.Equal(t, 1, strings.Count(p.Log(), warning), p.Log())

	c := OneServer(t)
	requireText(t, bound("host", "--servers", c.Addresses(), "--state-dir", t.TempDir(), "--machine", "a", "--slots", "2"), warning, 1)
	reserved := bound("host", "--servers", c.Addresses(), "--state-dir", t.TempDir(), "--machine", "b", "--world", "w")
	c.joined(reserved)
	c.create(t, "w", 2, "true")
	require.Zero(t, reserved.Ended(), reserved.Log())
	require.Equal(t, 1, strings.Count(reserved.Log(), warning), reserved.Log())
}
