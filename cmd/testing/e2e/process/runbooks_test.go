package process

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/netns"
	"muster/cmd/testing/need"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
)

// onTerminal runs a verb on a terminal, at which the user types a line.
func (c *Cluster) onTerminal(typed string, args ...string) (code int, shown string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, Binary(c.t), append(args, "--servers", c.Addresses())...)
	terminal, err := pty.Start(cmd)
	require.NoError(c.t, err)
	defer terminal.Close()
	fmt.Fprintln(terminal, typed)
	out, _ := io.ReadAll(terminal) // fails when the command has ended
	_ = cmd.Wait()
	return cmd.ProcessState.ExitCode(), string(out)
}

func (s *Server) metric(name string) float64 {
	s.t.Helper()
	metrics, err := rig.Metrics(s.t.Context(), "http://"+s.Address)
	require.NoError(s.t, err)
	require.Contains(s.t, metrics, name)
	return metrics[name]
}

// startJob runs the world "job". finish lets it complete, and requires that its ranks started once.
func startJob(t *testing.T, c *Cluster) (finish func()) {
	dir := c.create(t, "job", 2, `echo x >> $DIR/$RANK.begun; until [ -e $DIR/end ]; do sleep 0.2; done`)
	c.wait(t, 0, "job", "live")
	return func() {
		c.wait(t, 0, "job", "live")
		touch(t, dir, "end")
		c.wait(t, 0, "job", "completed")
		require.Equal(t, [4]int{1, 1}, lines(dir, "begun"))
		require.NotContains(t, c.succeeds("explain", "job"), "expired")
		c.RequireConverged()
	}
}

// TestRunbook_AllLost follows runbooks/all-lost.md. Before that, saves fail for a while.
func TestRunbook_AllLost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "saves")
	require.NoError(t, os.WriteFile(dir, nil, 0o600))
	c := New(t, "--save-every", "1s", "--save-dir", dir)
	startHost(t, c, "machine-a")
	finish := startJob(t, c)
	c.Eventually("an alarm", func() bool {
		return c.Leader().metric("muster_save_failing") == 1 && strings.Contains(c.succeeds("alarm", "list"), "scheduled saves fail on node")
	})
	require.NoError(t, os.Remove(dir))
	c.Eventually("a save", func() bool {
		return c.Leader().metric("muster_save_successes_total") > 0 && len(c.Status().GetAlarms()) == 0
	})
	for _, s := range c.Servers {
		s.Kill()
		s.Wipe()
	}

	saves := func() []string {
		files, _ := filepath.Glob(filepath.Join(dir, "*.state"))
		return files
	}
	file := slices.Max(saves())
	require.Contains(t, c.succeeds("state", "verify", file), "1 world with 2 procs")
	require.Regexp(t, `job +1 +Live +2 +sh`, c.succeeds("state", "inspect", file))
	for _, s := range c.Servers {
		s.Flags = append(slices.Clone(s.Flags), "--await-restore")
		s.Start()
	}
	c.WaitReady()
	c.Eventually("the host to call", func() bool { return c.Leader().metric(`muster_proposals_refused_total{reason="restoring"}`) > 0 })
	code, shown := c.onTerminal("no", "state", "restore", file)
	require.Equal(t, 1, code, shown)
	require.Regexp(t, `(?s)added +world +job .*added +host +machine-a .*nothing was changed`, shown)
	require.Contains(t, c.succeeds("status"), "waiting for `muster state restore`")
	require.Equal(t, file, slices.Max(saves()), "the empty cluster has saved")
	code, shown = c.onTerminal("yes", "state", "restore", file)
	require.Zero(t, code, shown)
	c.succeeds("state", "diff", file)
	c.succeeds("cordon", "machine-a")
	finish()
	_, out, _ := c.Muster("state", "diff", file)
	require.Regexp(t, `(?s)removed +world +job .*added +ended world +job .*machine-a +cordon differs`, out)
	code, shown = c.onTerminal("", "state", "save", filepath.Join(dir, "by-hand"))
	require.Zero(t, code, shown)
	require.Contains(t, shown, "Saving [")
}

// oneSnapshot makes snapshotWith cause the first snapshot. The entries of a new cluster take about
// 3,000 bytes, and more with each election.
const oneSnapshot = "--snapshot-bytes=20000"

// snapshotWith creates a large world, and waits until each server has a snapshot with it.
func (c *Cluster) snapshotWith(world string) {
	c.t.Helper()
	c.succeeds("world", "create", world, "--procs", "2", "--", "echo", strings.Repeat("x", 20000))
	for _, s := range c.Servers {
		c.Eventually("a snapshot", func() bool { return s.metric("muster_state_bytes") > 20000 })
	}
}

// spoil changes a byte in each occurrence of a text in a file.
func spoil(t *testing.T, path, text string) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	require.NoError(t, err)
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, 1<<20))
	require.NoError(t, err)
	places := regexp.MustCompile(text).FindAllIndex(b, -1)
	require.NotEmpty(t, places)
	for _, place := range places {
		_, err := file.WriteAt([]byte("X"), int64(place[0]))
		require.NoError(t, err)
	}
}

// TestRunbook_DamagedFiles follows runbooks/damaged-files.md, for a snapshot and for the log.
func TestRunbook_DamagedFiles(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, oneSnapshot, "--auto-repair=false")
	n2 := c.Servers[1]
	c.snapshotWith("precious")
	refuses := func(path, text, remedy string) {
		spoil(t, path, text)
		n2.Start()
		require.Equal(t, 1, n2.Ended())
		require.Regexp(t, `^muster: cannot read `+regexp.QuoteMeta(path)+` at offset [1-9]\d+: .*checksum.*`+remedy, n2.Log()[n2.from:])
	}
	require.Zero(t, n2.Stop())
	snapshots, _ := filepath.Glob(filepath.Join(n2.Dir, "snapshots", "*", "state.bin"))
	require.Len(t, snapshots, 1)
	refuses(snapshots[0], "precious", "out of the data directory and start again")
	require.NoError(t, os.Rename(filepath.Dir(snapshots[0]), n2.Dir+".snapshot"))
	n2.Start()
	c.RequireConverged()

	require.Zero(t, n2.Stop())
	n2.Flags = append(n2.Flags, "--snapshot-bytes", "1000000") // No snapshot may cover the next entry.
	n2.Start()
	c.succeeds("world", "create", "uncovered", "--procs", "1")
	c.RequireConverged()
	require.Zero(t, n2.Stop())
	refuses(filepath.Join(n2.Dir, "raft.db"), "uncovered", "muster cluster rejoin")
	require.NoError(t, os.Rename(n2.Dir, n2.Dir+".damaged"))
	n2.Start()
	c.Eventually("n2 to wait", func() bool {
		return strings.Contains(fmt.Sprint(c.Status().GetAlarms()), "this node's data directory is empty")
	})
	c.succeeds("cluster", "rejoin", "n2", "--timeout", "1m")
	c.RequireConverged()
	c.succeeds("world", "get", "precious")
}

// TestDamagedLog_IsNotReplicated: a leader that reads a damaged entry for a follower replaces its
// files, and the follower gets sound data.
func TestDamagedLog_IsNotReplicated(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	leader := c.Leader()
	late := c.Servers[(slices.Index(c.Servers, leader)+1)%3]
	late.Kill()
	for i := range 100 { // more than the log's cache has
		spec := &musterv1.WorldSpec{World: fmt.Sprintf("world-%02d", i), Shape: &musterv1.Shape{Dims: []uint32{1}}}
		_, err := c.client.Cluster().UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{Spec: spec})
		require.NoError(t, err)
	}
	leader = c.Leader()
	spoil(t, filepath.Join(leader.Dir, "raft.db"), "world-[0-7]")
	late.Start()
	c.Eventually("new files", func() bool { return strings.Contains(leader.Log(), "has replaced damaged files") })
	require.Regexp(t, `a file is damaged.*raft\.db at offset \d+: log entry \d+`, leader.Log())
	c.WaitReady()
	c.Eventually("the follower to catch up", func() bool { return late.metric("muster_state_worlds") == 100 })
	_, out, _ := late.Muster("view", "--stale")
	require.Contains(t, out, "world-00")
	require.NotContains(t, out, "Xorld")
}

// TestRunbook_NetworkCut follows runbooks/network-cut.md, with a network namespace for each server.
func TestRunbook_NetworkCut(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "install iproute2", "ip", "-V")
	need.Command(t, "run it as root, with the right to create namespaces",
		"unshare", "--net", "--pid", "--kill-child", "--mount-proc", "true")
	var out bytes.Buffer
	cmd := exec.Command("unshare", "--pid", "--kill-child", "--mount-proc", "bash", "testdata/network-cut.sh", Binary(t), t.TempDir())
	cmd.Stdout, cmd.Stderr = &out, &out
	err := netns.Enter(t.Context(), 3, cmd)
	if err != nil && strings.Contains(err.Error(), "needs root") {
		t.Skip("run it as root, on a kernel with veth and bridges:", err)
	}
	require.NoError(t, err, out.String())
}
