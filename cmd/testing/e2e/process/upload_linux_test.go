package process

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// withProject returns a shell in a new directory with one script, train.sh.
func withProject(t *testing.T, c *Cluster, script string) shell {
	s := shell{t: t, servers: c.Addresses(), dir: t.TempDir()}
	s.write("train.sh", script)
	return s
}

func (s shell) write(name, text string) {
	s.t.Helper()
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o700))
}

// upload submits train.sh, and returns the standard error of the command.
func (s shell) upload(name string, flags ...string) string {
	s.t.Helper()
	_, errs := s.exits(0, slices.Concat([]string{"submit", "--name", name, "--upload", "."}, flags, []string{"--", "./train.sh"})...)
	return errs
}

func TestUpload(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, state := startHost(t, c, "a")
	c.joined(agent)
	fetches := func() int { return strings.Count(agent.Log(), "fetched an upload") }

	t.Run("an unchanged directory is neither sent nor fetched again", func(t *testing.T) {
		s := withProject(t, c, `test "$PWD" = "$MUSTER_UPLOAD_DIR" && test ! -e result && test ! -e ignored && sleep 0.1 && echo first`)
		s.write(".gitignore", "ignored\n")
		require.Contains(t, s.upload("first", "--wait", "--procs", "2"), "Uploaded . (2 files")
		require.Equal(t, 1, fetches())
		copies, _ := filepath.Glob(filepath.Join(string(state), "uploads", "first.*", "files"))
		require.Len(t, copies, 1)
		touch(t, copies[0], "result")

		s.write("ignored", "new")
		require.NoError(t, os.Chtimes(filepath.Join(s.dir, "train.sh"), time.Time{}, time.Unix(1e9, 0)))
		require.Contains(t, s.upload("second", "--wait"), "The cluster has . already")
		require.Equal(t, 1, fetches())

		cached, _ := filepath.Glob(filepath.Join(string(state), "uploads", "archives", "*"))
		packed, err := os.ReadFile(cached[0])
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(cached[0], make([]byte, len(packed)), 0), "as after a loss of power")
		s.upload("third", "--wait")
		require.Equal(t, 2, fetches())

		s.write("train.sh", "echo edited")
		out, errs := s.exits(0, "submit", "--wait", "--upload", ".", "--", "./train.sh")
		require.Equal(t, "edited\n", out)
		require.Contains(t, errs, "Uploaded")
	})

	t.Run("the next attempt on a host finds what the last one wrote", func(t *testing.T) {
		withProject(t, c, "test -e checkpoint || { touch checkpoint; exit 1; }").upload("resumes", "--wait", "--restart", "all", "--max-restarts", "1")
	})

	t.Run("a refusal creates nothing", func(t *testing.T) {
		s, temp := withProject(t, c, "true"), t.TempDir()
		s.env = []string{"TMPDIR=" + temp}
		require.NoError(t, os.Truncate(filepath.Join(s.dir, "train.sh"), 1<<30))
		_, errs := s.exits(1, "submit", "--name", "refused", "--upload", ".", "--", "true")
		require.Contains(t, errs, `the cluster accepts at most 256 MiB; the largest are "train.sh" (1 GiB)`)
		require.NotContains(t, c.must("world", "list"), "refused")
		s.write("train.sh", "true")
		s.upload("refused", "--wait")
		left, _ := os.ReadDir(temp)
		require.Empty(t, left)
	})

	t.Run("an archive that no server has fails its world", func(t *testing.T) {
		c.must("cordon", "a")
		withProject(t, c, "echo lost").upload("lost")
		stored, _ := filepath.Glob(filepath.Join(c.Servers[0].Dir, "archives", "*"))
		require.NotEmpty(t, stored)
		for _, path := range stored {
			require.NoError(t, os.RemoveAll(path))
		}
		c.must("uncordon", "a")
		require.Contains(t, c.wait(t, 1, "lost", "completed"), "all servers have lost its upload; submit the directory again")
	})
}

func TestUpload_NextAttemptRunsTheFrozenCode(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	first, _ := startHost(t, c, "a")
	c.joined(first)
	results := t.TempDir()
	s := withProject(t, c, `test $MUSTER_ATTEMPT != 1 || { echo $$ >$DIR/pid.0; exec sleep 600; }; echo "frozen in $MUSTER_ATTEMPT"`)
	s.upload("train", "--restart", "all", "--replace-after", "0s", "--env", "DIR="+results)
	c.wait(t, 0, "train", "live")
	program := pids(t, c, results, 1)[0]
	s.write("train.sh", "echo edited")

	second, _ := startHost(t, c, "b")
	c.joined(second)
	c.Leader().Kill()
	first.Kill()
	require.NoError(t, syscall.Kill(parent(t, program), syscall.SIGKILL))
	requireGone(t, c, []int{program})
	c.wait(t, 0, "train", "completed")
	c.logsShow("frozen in 2", "train/0")
}

func TestUpload_OutlivesTheServerThatTookIt(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	leader := c.Leader()
	followers := slices.DeleteFunc(slices.Clone(c.Servers), func(s *Server) bool { return s == leader })
	away, taker := followers[0], followers[1] // an upload prefers a follower
	away.Kill()
	withProject(t, c, "echo frozen").upload("train")
	taker.Kill()
	taker.Wipe()
	away.Start()

	startHost(t, c, "a")
	c.wait(t, 0, "train", "completed")
	c.logsShow("frozen", "train/0")
}

func TestUpload_FullDiskAtTheHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for what, options := range map[string]string{"bytes": "size=1m", "inodes": "size=8m,nr_inodes=8"} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			disk := mount(t, "tmpfs", "tmpfs", options)
			c := OneServer(t)
			small, _ := startHost(t, c, "small", "--upload-dir", disk)
			c.joined(small)
			s, weights := withProject(t, c, "echo frozen"), make([]byte, 100<<10)
			for _, name := range "abcdefghijkl" {
				_, _ = rand.Read(weights)
				s.write(string(name), string(weights))
			}
			s.upload("train")
			c.shows("an upload does not fit into [^ ]*-uploads-[0-9a-f]*: no space left on device", "hosts", "-o", "json")
			require.NoError(t, filepath.WalkDir(disk, func(path string, d os.DirEntry, err error) error {
				require.True(t, d.IsDir() && !strings.HasPrefix(d.Name(), "train"), path)
				return err
			}))

			startHost(t, c, "large")
			c.wait(t, 0, "train", "completed")
			c.logsShow("frozen", "train/0")
		})
	}
}
