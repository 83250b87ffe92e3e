package process

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestRun_FirstProcess: the first process of a container with a terminal gets Ctrl-C, and so does
// its group. That counts as one.
func TestRun_FirstProcess(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	namespace := []string{"--user", "--map-root-user", "--fork", "--pid", "--mount-proc"}
	need.Command(t, "run it where unshare may create user namespaces", slices.Concat([]string{"unshare"}, namespace, []string{"true"})...)
	container := exec.Command("unshare", append(namespace, Binary(t), "run", "--", "sh", "-c",
		"trap 'sleep 0.5; echo saved; exit' TERM; echo ready; while :; do sleep 0.1; done")...)
	terminal, err := pty.Start(container)
	require.NoError(t, err)
	defer terminal.Close()
	var seen strings.Builder
	for lines := bufio.NewScanner(terminal); lines.Scan(); { // ends with the last process
		seen.WriteString(lines.Text() + "\n")
		if strings.Contains(lines.Text(), "ready") {
			_, err := terminal.Write([]byte{3})
			require.NoError(t, err)
		}
	}
	_ = container.Wait() // unshare gets Ctrl-C, too
	require.Contains(t, seen.String(), "saved")
}

func TestRun_AClusterOfItsOwn(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := t.TempDir()
	start := func(args ...string) *Program {
		t.Helper()
		return Start(t, "run", append([]string{"run", "--log-level", "warn", "--env", "DIR=" + dir}, args...)...)
	}
	t.Run("completes", func(t *testing.T) {
		p := start("-n", "3", "--", "sh", "-c", `echo "rank $RANK of $WORLD_SIZE, $LOCAL_RANK of $LOCAL_WORLD_SIZE"`)
		require.Zero(t, p.Ended())
		for rank := range 3 {
			require.Contains(t, p.Log(), fmt.Sprintf("[%d] rank %d of 3, %d of 3\n", rank, rank, rank))
		}
	})
	t.Run("arguments and variables of any length and bytes", func(t *testing.T) {
		args := []string{"-n", "2", "--env", "MANY=" + strings.Repeat("v", 100_000), "--", "sh", "-c", `echo "$# ${#MANY}"; test "$1" = "$(printf 'caf\351')"`, "sh", "caf\xe9"}
		p := start(append(args, make([]string, 100_000)...)...)
		require.Zero(t, p.Ended(), p.Log())
		require.Contains(t, p.Log(), "[1] 100001 100000\n")
	})
	t.Run("fails with the first rank's code", func(t *testing.T) {
		p := start("-n", "3", "--", "sh", "-c", `test $RANK != 1 || { sleep 0.3; echo bad; exit 17; }; sleep 1000`)
		require.Equal(t, 17, p.Ended())
		require.Contains(t, p.Log(), "[1] bad\n")
		require.Contains(t, p.Log(), "exited with code 17")
	})
	t.Run("a program's code gets no hint about ours", func(t *testing.T) {
		p := start("-n", "1", "--", "sh", "-c", "exit 3")
		require.Equal(t, 3, p.Ended())
		require.NotContains(t, p.Log(), "Is a server running")
	})
	t.Run("is killed", func(t *testing.T) {
		p := start("-n", "2", "--", "sh", "-c", `test $RANK != 1 || kill -KILL $$; sleep 1000`)
		require.Equal(t, 137, p.Ended())
	})
	t.Run("is not there", func(t *testing.T) {
		p := start("-n", "2", "--", "./no-such-program")
		require.Equal(t, 127, p.Ended())
		require.Contains(t, p.Log(), `program "./no-such-program" was not found on this machine`)
	})
	t.Run("one rank fails and the others go on", func(t *testing.T) {
		p := start("-n", "3", "--on-failure", "keep", "--", "sh", "-c", `
test $RANK != 1 || { echo bad; exit 17; }
test $RANK != 2 || { sleep 1; exit 9; }
sleep 2; echo "I went on"`)
		require.Equal(t, 17, p.Ended())
		require.Contains(t, p.Log(), "[0] I went on\n")
		require.Contains(t, p.Log(), "exited with code 17: bad")
	})
	t.Run("Ctrl-C", func(t *testing.T) {
		p := start("-n", "2", "--", "sh", "-c", "trap 'echo asked; exit' TERM; echo ready; while :; do sleep 0.1; done")
		require.Eventually(t, func() bool { return strings.Count(p.Log(), "ready") == 2 }, patience, 10*time.Millisecond)
		p.Signal(syscall.SIGINT)
		require.Equal(t, 130, p.Ended())
		require.Equal(t, 2, strings.Count(p.Log(), "asked"))
	})
	t.Run("Ctrl-C twice", func(t *testing.T) {
		p := start("-n", "2", "--", "sh", "-c", "trap 'echo asked' TERM; echo ready; echo $$ > $DIR/$RANK.twice; while :; do sleep 0.1; done")
		require.Eventually(t, func() bool { return strings.Count(p.Log(), "ready") == 2 }, patience, 10*time.Millisecond)
		p.Signal(syscall.SIGINT)
		require.Eventually(t, func() bool { return strings.Count(p.Log(), "asked") == 2 }, patience, 10*time.Millisecond)
		began := time.Now()
		p.Signal(syscall.SIGINT)
		require.Equal(t, 130, p.Ended())
		require.Less(t, time.Since(began), 8*time.Second, "it waited for the programs' time to end")
	})
	t.Run("killed itself", func(t *testing.T) {
		const grace = 3 * time.Second // the daemons use all of it, so it must be far below patience
		p := start("-n", "2", "--grace", grace.String(), "--", "sh", "-c", family)
		var all []int
		require.Eventually(t, func() bool {
			all = nil
			for rank := range 2 {
				for _, who := range []string{"parent", "child", "daemon"} {
					b, _ := os.ReadFile(filepath.Join(dir, fmt.Sprintf("%d.%s", rank, who)))
					if pid, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil {
						all = append(all, pid)
					}
				}
			}
			return len(all) == 6
		}, patience, 10*time.Millisecond)
		killed := time.Now()
		p.Kill()
		require.Eventually(t, func() bool { return !slices.ContainsFunc(all, alive) }, patience-grace, 10*time.Millisecond, "one of %v is left", all)
		require.GreaterOrEqual(t, time.Since(killed), grace, "the daemons were killed before their grace period had ended")
	})
}

func TestRun_OnSeveralNodes(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	run := func(t *testing.T, world, script string, flags ...string) (nodes [2]*Program) {
		for i := range nodes {
			args := append([]string{"run", "--servers", c.Addresses(), "--nnodes", "2", "-n", "2", "--world", world, "--eviction", "1s"}, flags...)
			nodes[i] = Start(t, fmt.Sprintf("%s-%d", world, i), append(args, "--", "sh", "-c", script)...)
		}
		return nodes
	}
	t.Run("completes", func(t *testing.T) {
		nodes := run(t, "job-1", `echo "rank $RANK of $WORLD_SIZE at $MASTER_ADDR:$MASTER_PORT"`)
		text := ""
		for _, n := range nodes {
			require.Zero(t, n.Ended())
			require.Equal(t, 2, strings.Count(n.Log(), "rank "), n.Log())
			text += n.Log()
		}
		port := regexp.MustCompile(`[0-9.]+:[1-9][0-9]+`).FindString(text)
		for rank := range 4 {
			require.Contains(t, text, fmt.Sprintf("[%d] rank %d of 4 at %s\n", rank, rank, port))
		}
	})
	t.Run("the cluster has its output", func(t *testing.T) {
		dir := t.TempDir()
		nodes := run(t, "job-logs", `seq 100000; echo "rank $RANK waits"
			until [ $RANK = 3 -a -e $DIR/fail ]; do sleep 0.1; done; echo "it fails"; exit 9`, "--env", "DIR="+dir, "--quiet-ranks", "0-3")
		c.Eventually("the output of running ranks", func() bool {
			_, out, errs := c.Muster("logs", "job-logs", "-n", "1")
			return errs+out == "[0] rank 0 waits\n[1] rank 1 waits\n[2] rank 2 waits\n[3] rank 3 waits\n"
		})
		touch(t, dir, "fail")
		for _, n := range nodes {
			require.Equal(t, 9, n.Ended())
		}
		require.Regexp(t, `\[3\] rank 3 waits\n(.*\n)*\S+ \[3\] it fails$`, c.must("logs", "job-logs", "--around-failure"))

		for _, n := range run(t, "job-secret", `echo $PATH`, "--secret-env", "PATH") {
			require.Zero(t, n.Ended())
		}
		require.NotContains(t, c.must("logs", "job-secret"), os.Getenv("PATH"))
	})
	t.Run("one rank fails", func(t *testing.T) {
		nodes := run(t, "job-2", `test $RANK != 3 || { sleep 0.3; exit 9; }; sleep 1000`)
		for _, n := range nodes {
			require.Equal(t, 9, n.Ended(), n.Log())
		}
	})
	t.Run("Ctrl-C on one", func(t *testing.T) {
		nodes := run(t, "job-3", `echo ready; sleep 1000`)
		for _, n := range nodes {
			c.Eventually("output", func() bool { return strings.Count(n.Log(), "ready") == 2 })
		}
		nodes[1].Signal(syscall.SIGINT)
		require.Equal(t, 130, nodes[1].Ended())
		require.Equal(t, 1, nodes[0].Ended(), nodes[0].Log())
		require.Contains(t, nodes[0].Log(), "interrupted")
	})
	t.Run("one node is killed", func(t *testing.T) {
		nodes := run(t, "job-4", `echo ready $$; sleep 1000`, "--replace-after", "1s")
		var all []int
		for _, n := range nodes {
			c.Eventually("output", func() bool { return strings.Count(n.Log(), "ready") == 2 })
			for _, m := range regexp.MustCompile(`ready ([0-9]+)`).FindAllStringSubmatch(n.Log(), -1) {
				pid, err := strconv.Atoi(m[1])
				require.NoError(t, err)
				all = append(all, pid)
			}
		}
		code, _, errs := c.Muster("world", "wait", "job-4", "--for", "live")
		require.Zero(t, code, errs)
		nodes[0].Kill()
		require.Equal(t, 93, nodes[1].Ended())
		requireGone(t, c, all)
	})
	t.Run("one rank fails and the others go on", func(t *testing.T) {
		nodes := run(t, "job-5", `test $RANK != 2 || exit 9; sleep 1; echo "I went on"`, "--on-failure", "keep", "--eviction", "1m")
		for _, n := range nodes {
			require.Equal(t, 9, n.Ended(), n.Log())
		}
		require.Equal(t, 3, strings.Count(nodes[0].Log()+nodes[1].Log(), "I went on"))
	})
}

// TestRun_Again: a requeued job keeps its name. Its second run says that it needs --replace, and
// then each of its nodes takes part once.
func TestRun_Again(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	run := func(t *testing.T, script string, flags ...string) (nodes [2]*Program) {
		for i := range nodes {
			args := append([]string{"run", "--servers", c.Addresses(), "--nnodes", "2", "-n", "2", "--world", "job"}, flags...)
			nodes[i] = Start(t, fmt.Sprintf("node-%d", i), append(args, "--", "sh", "-c", script)...)
		}
		return nodes
	}
	for _, n := range run(t, "exit 0") {
		require.Zero(t, n.Ended())
	}
	for _, n := range run(t, "exit 0") {
		require.Equal(t, 1, n.Ended())
		require.Contains(t, n.Log(), "job job has ended (Completed")
		require.Contains(t, n.Log(), "--replace")
	}
	for range 3 { // the nodes race
		text := ""
		for _, n := range run(t, `echo "rank $RANK runs in $MUSTER_GENERATION"`, "--replace") {
			require.Zero(t, n.Ended(), n.Log())
			text += n.Log()
		}
		generation := regexp.MustCompile(`runs in ([0-9]+)`).FindStringSubmatch(text)[1]
		for rank := range 4 {
			require.Equal(t, 1, strings.Count(text, fmt.Sprintf("rank %d runs in %s\n", rank, generation)), text)
		}
	}

	// One whose machines have all crashed is replaced.
	crashed := run(t, "echo ready; sleep 1000", "--replace")
	for _, n := range crashed {
		c.Eventually("output", func() bool { return strings.Count(n.Log(), "ready") == 2 })
	}
	crashed[0].Kill()
	crashed[1].Kill()
	for _, n := range run(t, "echo again", "--replace") {
		require.Zero(t, n.Ended(), n.Log())
		require.Equal(t, 2, strings.Count(n.Log(), "again"), n.Log())
	}

	// One that is about to end is waited for.
	dir := t.TempDir()
	nodes := run(t, `trap 'until [ -e $DIR/seen ]; do sleep 0.1; done; sleep 1; exit' TERM; echo ready; while :; do sleep 0.1; done`,
		"--replace", "--env", "DIR="+dir, "--grace", "20s")
	for _, n := range nodes {
		c.Eventually("output", func() bool { return strings.Count(n.Log(), "ready") == 2 })
	}
	nodes[0].Signal(syscall.SIGINT)
	c.shows("Stopping", "world", "get", "job")
	touch(t, dir, "seen")
	for _, n := range run(t, "exit 0", "--replace") {
		require.Zero(t, n.Ended(), n.Log())
	}
	for _, n := range nodes {
		require.NotZero(t, n.Ended())
	}

	// A run of one node has no others that it could be meant to join.
	other := Start(t, "first", "run", "--servers", c.Addresses(), "--world", "single", "--", "sleep", "1000")
	c.wait(t, 0, "single", "live")
	second := Start(t, "second", "run", "--servers", c.Addresses(), "--world", "single", "--replace", "--", "sleep", "1000")
	require.Equal(t, 1, second.Ended())
	require.Contains(t, second.Log(), "muster world stop single")
	other.Signal(syscall.SIGINT)
	require.Equal(t, 130, other.Ended())
}

// TestRun_StateWasRestored: a run whose world is not in a restored state ends with the reason, also
// while it waits for other nodes. So does an agent, unless it has --stay.
func TestRun_StateWasRestored(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	file := filepath.Join(t.TempDir(), "state")
	c.succeeds("state", "save", file)
	dir := c.create(t, "served", 2, "echo $$ > $DIR/$RANK.parent; exec sleep 1000")
	host, _ := startHost(t, c, "leaves", "--world", "served")
	c.create(t, "stays", 2, "exec sleep 1000")
	startHost(t, c, "stays", "--world", "stays", "--stay")
	c.wait(t, 0, "stays", "live")
	ended := []*Program{
		host,
		Start(t, "alone", "run", "--servers", c.Addresses(), "--", "sh", "-c", "echo ready; exec sleep 1000"),
		Start(t, "early", "run", "--servers", c.Addresses(), "--nnodes", "2", "--world", "early", "--", "sleep", "1000"),
	}
	pids(t, c, dir, 2)
	c.Eventually("both runs to be hosts", func() bool {
		_, out, _ := c.Muster("hosts")
		return strings.Contains(out, "only early") && strings.Contains(ended[1].Log(), "ready")
	})
	c.succeeds("state", "restore", file, "--yes")
	for _, p := range ended {
		require.Equal(t, 1, p.Ended(), p.Log())
		require.Contains(t, p.Log(), "is gone: a restored state or a new cluster does not have it")
	}
	c.create(t, "stays", 2, "exit 0")
	c.wait(t, 0, "stays", "completed")
}
