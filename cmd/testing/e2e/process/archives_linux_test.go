package process

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
	"muster/transport/client"
)

// archiveFile is an archive of one file that does not compress.
type archiveFile struct {
	*musterv1.Archive
	file *os.File
}

func newArchiveFile(t *testing.T, size int64) archiveFile {
	dir := t.TempDir()
	data, err := os.Create(filepath.Join(dir, "data"))
	require.NoError(t, err)
	_, err = io.CopyN(data, rand.NewChaCha8([32]byte{}), size)
	require.NoError(t, errors.Join(err, data.Close()))
	listing, err := archive.Scan(t.Context(), dir, uint64(size))
	require.NoError(t, err)
	file, err := os.Create(filepath.Join(t.TempDir(), "archive"))
	require.NoError(t, err)
	t.Cleanup(func() { _ = file.Close() })
	a, err := listing.Pack(t.Context(), file, nil)
	require.NoError(t, err)
	return archiveFile{a, file}
}

func (a archiveFile) submit(t *testing.T, cl *client.Client, world string) {
	require.NoError(t, cl.Cluster().UploadArchive(t.Context(), a.Archive, a.file, nil))
	_, err := cl.Cluster().UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
		World: world, Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "true"}, Upload: &musterv1.Upload{Hash: a.Hash},
	}})
	require.NoError(t, err)
}

func (a archiveFile) requireServed(t *testing.T, cl *client.Client, world string) {
	t.Helper()
	sum := sha256.New()
	require.NoError(t, cl.Cluster().DownloadArchive(t.Context(), world, 0, sum))
	require.Equal(t, a.Hash, sum.Sum(nil))
}

func (a archiveFile) pathOn(s *Server) string {
	return filepath.Join(s.Dir, "archives", fmt.Sprintf("%x.tar.gz", a.Hash))
}

func (a archiveFile) isOn(s *Server) bool {
	content, _ := os.ReadFile(a.pathOn(s))
	sum := sha256.Sum256(content)
	return bytes.Equal(sum[:], a.Hash)
}

// TestArchives_OnDisks follows an archive through a full disk, the loss of the server that took it,
// damage, and the recovery from a single data directory.
func TestArchives_OnDisks(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--min-free", "16MiB")
	taker, second, third := c.Servers[0], c.Servers[1], c.Servers[2]
	cfg := c.access
	cfg.Servers = []string{taker.Address}
	direct, err := client.New(cfg) // a transfer does not teach it the other servers
	require.NoError(t, err)
	defer direct.Close()
	a := newArchiveFile(t, 2<<20)
	a.submit(t, direct, "w")
	require.True(t, a.isOn(taker))
	taker.Kill()
	taker.Wipe()
	a.requireServed(t, c.Client(), "w")

	c.Eventually("both copies", func() bool { return a.isOn(second) && a.isOn(third) })
	second.Kill()
	draft := filepath.Join(second.Dir, "archives", ".draft-1")
	require.NoError(t, os.WriteFile(draft, []byte("of a crash"), 0o600))
	require.NoError(t, os.Truncate(a.pathOn(second), 1000))
	second.Start()
	c.Eventually("a new copy", func() bool { return a.isOn(second) })
	require.NoFileExists(t, draft)
	require.Contains(t, second.Log(), "an archive is damaged")

	second.Kill()
	require.Zero(t, third.Stop())
	c.succeeds("server", "recover", "--data-dir", third.Dir)
	third.Start()
	a.requireServed(t, c.Client(), "w")
}

func TestArchives_FullDisk(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := mount(t, "tmpfs", "tmpfs", "size=32m")
	c := newCluster(t, 1, dir, []string{"--min-free", "16MiB"})
	cl, server := c.Client(), c.Servers[0]
	large := newArchiveFile(t, 17<<20)
	err := cl.Cluster().UploadArchive(t.Context(), large.Archive, large.file, nil)
	require.ErrorContains(t, err, "the disk of server n1 cannot take the upload: its 17.0 MiB would leave less than --min-free")
	left, _ := filepath.Glob(filepath.Join(server.Dir, "archives", "*"))
	require.Empty(t, left)

	small := newArchiveFile(t, 1<<20)
	small.submit(t, cl, "w")
	file := filepath.Join(t.TempDir(), "state")
	c.succeeds("state", "save", file)
	_, out, _ := c.Muster("state", "inspect", file)
	require.Regexp(t, `Uploads:? +1, whose content`, out)
	require.NoError(t, os.Remove(small.pathOn(server)))
	out = c.succeeds("state", "restore", file, "--yes")
	require.Contains(t, out, "Worlds that lack their uploads: 1 (w).")
}

// TestArchives_Large moves 200 MiB through servers with the default election timeout.
func TestArchives_Large(t *testing.T) {
	need.Long(t, "test-long")
	c := NewIn(t, t.TempDir())
	a, cl := newArchiveFile(t, 200<<20), c.Client()
	startHost(t, c, "machine-a")
	term, before := c.Status().GetLeader().GetRaftTerm(), map[*Server]int{}
	for _, s := range c.Servers {
		before[s] = peakMiB(t, s)
	}
	a.submit(t, cl, "w")
	a.requireServed(t, cl, "w")
	for _, s := range c.Servers {
		c.Eventually("a copy on "+s.Name, func() bool { return a.isOn(s) })
		t.Logf("peak memory of %s: %d MiB before, %d MiB after", s.Name, before[s], peakMiB(t, s))
		require.Less(t, peakMiB(t, s)-before[s], 64)
	}
	require.Equal(t, term, c.Status().GetLeader().GetRaftTerm(), "there was an election")
}

func peakMiB(t *testing.T, s *Server) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.run.PID()))
	require.NoError(t, err)
	kib, err := strconv.Atoi(strings.TrimSpace(regexp.MustCompile(`VmHWM:(.*)kB`).FindStringSubmatch(string(status))[1]))
	require.NoError(t, err)
	return kib >> 10
}
