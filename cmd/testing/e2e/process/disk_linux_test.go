package process

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// mount mounts a file system for the test; whatever uses it must end before.
func mount(t *testing.T, source, fstype, options string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := syscall.Mount(source, dir, fstype, 0, options); err != nil {
		t.Skipf("a file system of its own cannot be mounted here (%v): run the test as root", err)
	}
	t.Cleanup(func() {
		for range 100 { // a process that has just ended may still hold it
			if syscall.Unmount(dir, 0) == nil {
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
		t.Errorf("%s cannot be unmounted", dir)
	})
	return dir
}

// move restarts a server with its data below another directory.
func move(t *testing.T, s *Server, dir string) {
	t.Helper()
	require.Zero(t, s.Stop())
	old := s.Dir
	s.Dir = filepath.Join(dir, s.Name)
	require.NoError(t, os.CopyFS(s.Dir, os.DirFS(old)))
	s.Start()
}

// fill leaves this many bytes free on the file system of dir, and returns the file that takes the
// rest.
func fill(t *testing.T, dir string, leave int64) string {
	t.Helper()
	ballast := filepath.Join(dir, "ballast")
	f, err := os.OpenFile(ballast, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(t, err)
	defer f.Close()
	for {
		var s syscall.Statfs_t
		require.NoError(t, syscall.Statfs(dir, &s))
		more := int64(s.Bavail)*s.Bsize - leave
		if more <= 0 {
			return ballast
		}
		if _, err := f.Write(make([]byte, min(more, 1<<20))); err != nil {
			require.ErrorIs(t, err, syscall.ENOSPC) // somebody was faster
			return ballast
		}
	}
}

// namedBytes returns the space that the files below dir take.
func namedBytes(dir string) (sum int64) {
	_ = filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil {
			sum += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	})
	return sum
}

// TestDiskFull_ReadsAndStopGoOn: the disks of all nodes fill up. Below the watermark new work is
// refused, and what runs can be kept, read and stopped. With no byte left, the servers keep running
// and answer stale reads. When there is space again, the cluster resumes by itself.
func TestDiskFull_ReadsAndStopGoOn(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := mount(t, "tmpfs", "tmpfs", "size=64m")
	c := NewIn(t, dir, "--min-free", "16777216", "--snapshot-bytes", "20000")
	cl := c.Client()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	join := func(ctx context.Context, world string, rank uint32) (*client.Member, error) {
		return cl.Join(ctx, client.MemberConfig{World: world, Rank: rank, Key: "key"})
	}
	for _, world := range []string{"kept", "ended"} {
		c.succeeds("world", "create", world, "--procs", "2")
	}
	var kept [2]*client.Member
	var err error
	for rank := range kept {
		kept[rank], err = join(ctx, "kept", uint32(rank))
		require.NoError(t, err)
	}
	leaves, err := join(ctx, "ended", 0)
	require.NoError(t, err)

	t.Log("below the watermark")
	ballast := fill(t, dir, 8<<20)
	c.Eventually("an alarm of each node", func() bool {
		_, out, _ := c.Muster("status")
		return len(regexp.MustCompile(`the disk of node n[123] is short of space: [78]\.\d MiB are free, --min-free is 16\.0 MiB`).FindAllString(out, -1)) == 3
	})
	c.refuses("is short of space", "world", "create", "new", "--procs", "2", "--timeout", "1s")
	require.Less(t, c.Servers[0].metric("muster_node_disk_free_bytes"), float64(16<<20))
	require.Contains(t, c.Servers[0].Log(), "the free space of the disk has crossed its limit")
	c.Eventually("a refusal because of the disk", func() bool {
		soon, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := join(soon, "ended", 1)
		require.Error(t, err)
		return client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_DISK
	})
	_, err = join(ctx, "kept", 0) // the same holder, as a new incarnation
	require.NoError(t, err)
	require.NoError(t, leaves.Leave(ctx))
	c.succeeds("world", "stop", "ended")
	out := c.succeeds("ps", "kept")
	require.Regexp(t, `(?m)^1 +Alive`, out)

	t.Log("no byte left")
	fill(t, dir, 0)
	large := map[string]string{"large": strings.Repeat("x", 4000)} // makes the log grow
	c.Eventually("a node that says so", func() bool {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		for err := error(nil); err == nil; {
			_, err = cl.Join(ctx, client.MemberConfig{World: "kept", Rank: 0, Key: "key", Labels: large})
		}
		_, out, _ := c.Muster("status")
		return regexp.MustCompile(`the disk refuses writes: .*no space left on device`).MatchString(out)
	})
	time.Sleep(12 * time.Second) // longer than a hung write is waited for
	c.Eventually("the metric and the log of the runbook", func() bool {
		return slices.ContainsFunc(c.Servers, func(s *Server) bool {
			return s.metric("muster_node_disk_fence") == 1 && strings.Contains(s.Log(), "the disk refuses writes")
		})
	})
	for _, s := range c.Servers {
		code, out, errs := s.Muster("view", "--stale")
		require.Zero(t, code, errs)
		require.Contains(t, out, "kept")
	}

	t.Log("room again")
	require.NoError(t, os.Remove(ballast))
	c.succeeds("world", "create", "new", "--procs", "2", "--timeout", "30s")
	c.WaitReady()
	c.RequireConverged()
	select {
	case <-kept[1].Done():
		t.Fatalf("a member that lived was ended: %v", kept[1].Err())
	default:
	}
	c.shows(`(?m)^1 +Alive`, "ps", "kept")
	c.Eventually("no unfinished snapshot", func() bool {
		leftovers, err := filepath.Glob(filepath.Join(dir, "*", "snapshots", "*.tmp"))
		return err == nil && len(leftovers) == 0
	})
}

// TestDiskFull_OfAHost: a host whose state directory is full is set aside, and another one takes
// its place.
func TestDiskFull_OfAHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := mount(t, "tmpfs", "tmpfs", "size=1m")
	c := OneServer(t)
	full, _ := startHost(t, c, "machine-a", "--state-dir", dir)
	good, _ := startHost(t, c, "machine-b")
	c.joined(full, good)
	// The agent probes its disk as it joins, with a file without a name. Those blocks come free again.
	c.Eventually("a disk that stays full", func() bool {
		fill(t, dir, 0)
		return namedBytes(dir) == 1<<20
	})
	c.create(t, "w", 2, "exit 0")
	c.wait(t, 0, "w", "completed")
	_, out, _ := c.Muster("hosts")
	require.Regexp(t, `(?m)^machine-a +set aside .* no space left on device `, out)
	require.Zero(t, full.Stop())
	require.Zero(t, good.Stop())
}

func TestDiskReadOnly_OfAHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := mount(t, "tmpfs", "tmpfs", "size=1m")
	require.NoError(t, syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	agent := Start(t, "agent", "host", "--servers", "127.0.0.1:1", "--insecure", "--state-dir", dir)
	require.Equal(t, 1, agent.Ended())
	require.Regexp(t, "read-only file system.*give one that can be written with --state-dir", agent.Log())
}

// TestDiskHangs_ServerEnds: the leader's disk hangs. The others elect a leader, and the server ends
// with its own exit code. After a restart it catches up.
func TestDiskHangs_ServerEnds(t *testing.T) {
	need.RealTime(t)
	diskHangs(t, false)
}

// TestDiskHangs_AskedToStop: the same with a leader that is asked to stop meanwhile. Only make
// test-long runs it.
func TestDiskHangs_AskedToStop(t *testing.T) {
	need.Long(t, "test-long")
	diskHangs(t, true)
}

func diskHangs(t *testing.T, asked bool) {
	t.Parallel()
	for _, tool := range []string{"mkfs.ext4", "losetup", "fsfreeze"} {
		need.Command(t, "run it as root, with e2fsprogs and util-linux in PATH", tool, "-V")
	}
	run := func(name string, args ...string) string {
		out, err := exec.Command(name, args...).CombinedOutput()
		if err != nil {
			t.Skipf("run it as root, with loop devices (%s: %v: %s)", name, err, bytes.TrimSpace(out))
		}
		return string(out)
	}
	image := filepath.Join(t.TempDir(), "disk")
	require.NoError(t, os.WriteFile(image, nil, 0o600))
	require.NoError(t, os.Truncate(image, 128<<20))
	run("mkfs.ext4", "-q", image)
	loop := regexp.MustCompile(`\S+`).FindString(run("losetup", "--find", "--show", image))
	t.Cleanup(func() { assert.NoError(t, exec.Command("losetup", "--detach", loop).Run()) })
	dir := mount(t, loop, "ext4", "")

	c := New(t, "--min-free", "-1")
	leader := c.Leader()
	move(t, leader, dir)
	c.WaitReady()
	for c.Leader() != leader {
		require.Zero(t, c.Leader().Stop())
		for _, s := range c.Servers {
			if !s.Running() {
				s.Start()
			}
		}
		c.WaitReady()
	}
	c.succeeds("world", "create", "before", "--procs", "2")

	thawed := false
	thaw := func() {
		if !thawed {
			thawed = true
			require.NoError(t, exec.Command("fsfreeze", "--unfreeze", dir).Run())
		}
	}
	t.Cleanup(thaw)
	run("fsfreeze", "--freeze", dir)
	frozen := time.Now()
	c.succeeds("world", "create", "during", "--procs", "2", "--timeout", "20s")
	t.Logf("a world was created %v after the disk began to hang", time.Since(frozen))
	require.EqualValues(t, 1, leader.metric("muster_node_disk_fence"))
	_, out, _ := leader.Muster("status", "--local")
	require.Contains(t, out, "the disk hangs: a write to the log has taken")
	if asked {
		leader.Signal(syscall.SIGINT)
	}
	c.Eventually("the port closed", func() bool {
		code, _, _ := leader.Muster("status", "--local", "--timeout", "1s")
		return code == 3
	})
	c.Eventually("the end", func() bool { return strings.Contains(leader.Log(), "muster: the disk of "+leader.Dir+" hangs") })
	thaw() // the kernel lets nobody end who waits for a frozen file system
	require.Equal(t, 5, leader.Ended())
	require.Contains(t, leader.Log(), "muster: the disk of "+leader.Dir+" hangs: a write to the log has not returned from the disk for 10s")
	leader.Start()
	c.WaitReady()
	c.RequireConverged()
	for _, world := range []string{"before", "during"} {
		c.succeeds("world", "get", world)
	}
}
