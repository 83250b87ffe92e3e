package process

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// submitBulk adds waiting jobs, each with 90 KiB of variables that do not compress.
func (c *Cluster) submitBulk(t *testing.T, jobs int) {
	for i := range jobs {
		noise := make([]byte, 69000)
		_, _ = rand.Read(noise)
		c.callerWith("X="+base64.StdEncoding.EncodeToString(noise)).
			must(t, "submit", "--name", fmt.Sprint("bulk", i, "x"), "--export", "X", "--", "true")
	}
}

// startBehindSlowLink starts a stopped server. Each connection to it carries rate bytes a second.
func startBehindSlowLink(t *testing.T, s *Server, rate int) {
	inner, err := need.FreeAddresses(1)
	require.NoError(t, err)
	listener, err := net.Listen("tcp", s.Address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	relay := func(caller net.Conn) {
		defer caller.Close()
		callee, err := net.Dial("tcp", inner[0])
		if err != nil {
			return
		}
		defer callee.Close()
		go func() {
			_, _ = io.Copy(caller, callee)
			_ = caller.Close()
		}()
		for part := make([]byte, 16<<10); err == nil; {
			var n int
			n, err = caller.Read(part)
			_, _ = callee.Write(part[:n])
			time.Sleep(time.Duration(n) * time.Second / time.Duration(rate))
		}
	}
	go func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			go relay(caller)
		}
	}()
	s.Flags = append(s.Flags, "--listen", inner[0], "--advertise", s.Address)
	s.Start()
}

func TestSlowServer_IsReportedAndCatchesUp(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	c.submitBulk(t, 24)
	backup := filepath.Join(t.TempDir(), "backup")
	c.succeeds("state", "save", backup)
	c.RequireConverged()
	slow := c.follower()
	slow.Kill()
	c.succeeds("state", "restore", backup, "--yes")
	startBehindSlowLink(t, slow, 128<<10)

	c.shows(`(?s)of which 0 more may fail.*node `+slow.Name+`: it does not keep up`, "status")
	c.RequireConverged()
	c.shows(`of which 1 more may fail`, "status")
}

func TestRestore_ThatCannotFitIsRefused(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := mount(t, "tmpfs", "tmpfs", "size=32m")
	c := New(t, "--min-free", "2MiB")
	c.submitBulk(t, 12)
	backup := filepath.Join(t.TempDir(), "backup")
	c.succeeds("state", "save", backup)
	small := c.follower()
	move(t, small, dir)
	c.RequireConverged()
	leave := func(bytes int64) (ballast string) {
		ballast = fill(t, dir, bytes)
		c.Eventually("the measurement", func() bool { return small.metric("muster_node_disk_free_bytes") <= float64(bytes) })
		return ballast
	}
	requireRefused := func(why string) {
		code, _, errs := c.Muster("state", "restore", backup, "--yes")
		require.NotZero(t, code)
		require.Regexp(t, `the backup does not fit: it needs 3\.\d MiB of disk space on each server, but `+why, errs)
		require.NotContains(t, c.succeeds("cluster", "log"), "restore-")
	}

	ballast := leave(4 << 20)
	c.succeeds("cluster", "transfer-leader", small.Name)
	requireRefused(`the leader, node ` + small.Name + `, has \S+ MiB free and must keep 2.0 MiB`)
	c.succeeds("submit", "--name", "after", "--", "true")

	c.succeeds("cluster", "transfer-leader")
	leave(2800 << 10)
	requireRefused(`node ` + small.Name + ` has \S+ MiB free; nothing was changed`)

	require.NoError(t, os.Remove(ballast))
	c.Eventually("the measurement", func() bool { return small.metric("muster_node_disk_free_bytes") > 8<<20 })
	c.succeeds("state", "restore", backup, "--yes")
}

// Another program takes the space while the restore is under way. A slow voter gives it the time.
func TestRestore_ThatFailsGivesItsSpaceBack(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	source := OneServer(t)
	source.submitBulk(t, 64)
	backup := filepath.Join(t.TempDir(), "backup")
	source.succeeds("state", "save", backup)

	const minFree = 16 << 20
	dir := mount(t, "tmpfs", "tmpfs", "size=64m")
	c := NewIn(t, dir, "--min-free", fmt.Sprint(minFree), "--election-timeout", "1s")
	leader, slow := c.Leader(), c.follower()
	slow.Kill()
	startBehindSlowLink(t, slow, 512<<10)
	c.WaitReady()
	for _, s := range c.Servers {
		if s != leader && s != slow {
			s.Kill()
		}
	}
	restore := Start(t, "restore", "state", "restore", backup, "--adopt", "--yes", "--servers", c.Addresses(), "--timeout", "1m")
	c.Eventually("a part of the backup in both logs", func() bool { return namedBytes(slow.Dir) > 1<<20 })
	fill(t, dir, minFree-64<<10)
	require.NotZero(t, restore.Ended())
	require.Contains(t, restore.Log(), "the backup does not fit")

	c.succeeds("submit", "--name", "after", "--timeout", "30s", "--", "true")
	require.Contains(t, leader.Log()+slow.Log(), "compacted the log, since the disk is short of space")
	require.NotContains(t, c.succeeds("jobs", "--all"), "bulk")
}

// Each file of a data directory is a named pipe, a device, or huge. The command must end by itself.
func TestClusterLog_EndsOnAnyFile(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for _, store := range []string{"boltdb", "wal"} {
		c := OneServer(t, "--log-store", store, oneSnapshot)
		s := c.Servers[0]
		c.snapshotWith("large")
		require.Zero(t, s.Stop())
		var paths []string
		for _, pattern := range []string{"*", "wal/*", "snapshots/*/*"} {
			matches, _ := filepath.Glob(filepath.Join(s.Dir, pattern))
			paths = append(paths, matches...)
		}
		aside := filepath.Join(t.TempDir(), "aside")
		for _, path := range paths {
			for kind, create := range map[string]func() error{
				"a pipe":   func() error { return syscall.Mkfifo(path, 0o600) },
				"a device": func() error { return os.Symlink("/dev/zero", path) },
				"huge":     func() error { return errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, 200<<30)) },
			} {
				require.NoError(t, errors.Join(os.Rename(path, aside), create()))
				command := Start(t, "log", "cluster", "log", "--data-dir", s.Dir)
				code := command.Ended()
				require.Contains(t, []int{0, 1}, code, "%s is %s: %s", path, kind, command.Log())
				if filepath.Base(path) == "log-end" {
					require.Regexp(t, "upsert-world +large", command.Log(), kind)
				}
				require.NoError(t, errors.Join(os.Remove(path), os.Rename(aside, path)))
			}
		}
	}
}
