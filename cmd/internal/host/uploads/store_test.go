package uploads

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
)

// uploadHost is a store whose cache has the archive of its order, so that it needs no cluster.
// Tests that delete a copy run in virtual time, in which the store waits for each removal.
type uploadHost struct {
	*Store
	user   *machine.User
	t      *testing.T
	order  *musterv1.SpawnOrder
	cached string
}

func newUploadHost(t *testing.T, uploadDir string) *uploadHost {
	source := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(source, "train.py"), []byte("frozen"), 0o600))
	require.NoError(t, os.Symlink("train.py", filepath.Join(source, "link")))
	listing, err := archive.Scan(t.Context(), source, 100)
	require.NoError(t, err)
	var packed bytes.Buffer
	upload, err := listing.Pack(t.Context(), &packed, nil)
	require.NoError(t, err)
	state, err := statedir.On(machine.Local(), t.TempDir())
	require.NoError(t, err)
	h := &uploadHost{
		Store: New(Config{State: state, Output: logs.Store{Dir: t.TempDir()}, Dir: uploadDir, Logger: hclog.NewNullLogger()}),
		t:     t, order: &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "train"}, Generation: 7, ClusterId: "0123456789abcdef", Upload: upload},
	}
	own, _ := h.uploadDir(nil)
	h.cached = filepath.Join(own, archivesDir, hex.EncodeToString(upload.GetHash()))
	require.NoError(t, os.MkdirAll(filepath.Dir(h.cached), 0o700))
	require.NoError(t, os.WriteFile(h.cached, packed.Bytes(), 0o600))
	return h
}

// start does what precedes the start of a rank, and returns its working directory.
func (h *uploadHost) start() string {
	h.t.Helper()
	require.NoError(h.t, h.Provide(h.t.Context(), h.order, h.user))
	_, _, err := h.cfg.Output.Open(h.order)
	require.NoError(h.t, err)
	dir := h.WorkingDirectory(h.order, h.user)
	text, err := os.ReadFile(filepath.Join(dir, "link"))
	require.NoError(h.t, err)
	require.Equal(h.t, "frozen", string(text))
	return dir
}

func (h *uploadHost) deleteLogs() {
	require.NoError(h.t, os.RemoveAll(filepath.Join(h.cfg.Output.(logs.Store).Dir, "train")))
}

// changedMachine is the local machine with another boot, or a disk that fills up.
type changedMachine struct {
	machine.Machine
	boot     string
	full     bool
	unpacked atomic.Int32
}

func (h *uploadHost) changeMachine() *changedMachine {
	m := &changedMachine{Machine: h.cfg.State.Machine()}
	state, err := statedir.On(m, h.cfg.State.Path())
	require.NoError(h.t, err)
	h.cfg.State, h.machine = state, m
	return m
}

func (m *changedMachine) Boot() string      { return m.boot }
func (m *changedMachine) Sync(string) error { return nil }

func (m *changedMachine) Unpack(dir, name string, content io.Reader, a *musterv1.Archive, u *machine.User) error {
	m.unpacked.Add(1)
	if err := m.Machine.Unpack(dir, name, content, a, u); err != nil || !m.full {
		return err
	}
	return syscall.ENOSPC
}

func TestUpload_EachWorldHasOneCopy(t *testing.T) {
	h := newUploadHost(t, "")
	m := h.changeMachine()
	var ranks sync.WaitGroup
	for range 8 {
		ranks.Go(func() { _ = h.Provide(t.Context(), h.order, nil) })
	}
	ranks.Wait()
	first := h.start()
	require.EqualValues(t, 1, m.unpacked.Load())
	require.Equal(t, []string{"A=1", uploadVariable + "=" + first},
		h.WithVariable([]string{uploadVariable + "=/other", "A=1"}, h.order, h.user))
	h.order.Exec = &musterv1.Exec{WorkingDirectory: "/srv"}
	require.Equal(t, "/srv", h.WorkingDirectory(h.order, h.user))
	h.order.Exec, h.order.Created = nil, 2
	require.NotEqual(t, first, h.start())
}

func TestUpload_ACrashLeavesNoDoubtfulCopyInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newUploadHost(t, "")
		m := h.changeMachine()
		dir := h.start()
		written := filepath.Join(dir, "checkpoint")
		survives := func(crash func()) bool {
			require.NoError(t, os.WriteFile(written, nil, 0o600))
			crash()
			h.start()
			_, err := os.Stat(written)
			return err == nil
		}
		require.True(t, survives(func() {}), "the next attempt")
		require.False(t, survives(func() { _ = os.Truncate(filepath.Join(filepath.Dir(dir), copyNoteFile), 0) }), "a kill while it unpacks")
		require.False(t, survives(func() { m.boot = "second"; h.sweep() }), "a loss of power before the sync")
		require.True(t, survives(func() { h.sweep(); m.boot = "third" }), "a loss of power after it")
	})
}

func TestUpload_AFullDiskLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newUploadHost(t, "")
		h.changeMachine().full = true
		require.ErrorIs(t, h.Provide(t.Context(), h.order, nil), syscall.ENOSPC)
		require.NoDirExists(t, filepath.Dir(h.WorkingDirectory(h.order, h.user)))
		require.NoFileExists(t, h.cached)
	})
}

func TestUpload_CopiesGoWithTheirLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newUploadHost(t, "")
		dir, outside := h.start(), t.TempDir()
		h.changeMachine()
		require.NoError(t, os.WriteFile(filepath.Join(outside, "kept"), nil, 0o600))
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "cache", "module"), 0o700))
		require.NoError(t, os.Symlink(outside, filepath.Join(dir, "cache", "planted")))
		require.NoError(t, os.Chmod(filepath.Join(dir, "cache"), 0o500))
		h.sweep()
		require.DirExists(t, dir)

		h.Use(1, h.order)
		h.deleteLogs()
		h.sweep()
		require.DirExists(t, dir, "a run needs it")
		h.Release(1)
		h.sweep()
		require.NoDirExists(t, filepath.Dir(dir))
		require.FileExists(t, filepath.Join(outside, "kept"))
	})
}

func TestUpload_OldCopiesMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newUploadHost(t, "")
		var dirs []string
		for generation := range uint64(3) {
			h.order.Generation = generation + 1
			dirs = append(dirs, h.start())
			if generation == 0 {
				h.Use(1, h.order)
			}
		}
		for i, dir := range dirs[:2] {
			logs := filepath.Join(h.cfg.Output.(logs.Store).Dir, "train", fmt.Sprintf("%d.%s", i+1, h.order.GetClusterId()))
			for _, path := range []string{logs, filepath.Join(filepath.Dir(dir), copyNoteFile)} {
				require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Hour)))
			}
		}
		own, _ := h.uploadDir(nil)
		require.ErrorIs(t, h.needSpace(own, 1<<62+1), syscall.ENOSPC)
		require.DirExists(t, dirs[0], "it is in use")
		require.NoDirExists(t, dirs[1])
		require.DirExists(t, dirs[2], "its owner may still want the results")
	})
}

func TestUpload_TheCacheIsBounded(t *testing.T) {
	h := newUploadHost(t, "")
	h.changeMachine()
	add := func(digit string, size int64, age time.Duration) string {
		path := filepath.Join(filepath.Dir(h.cached), strings.Repeat(digit, 64))
		require.NoError(t, os.WriteFile(path, nil, 0o600))
		require.NoError(t, os.Truncate(path, size))
		require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-age)))
		return path
	}
	old := add("a", 1, cacheTime+time.Hour)
	h.sweep()
	require.NoFileExists(t, old)
	second, third := add("b", cacheBytes/2, time.Hour), add("c", cacheBytes/2, 2*time.Hour)
	h.sweep()
	require.FileExists(t, h.cached)
	require.FileExists(t, second)
	require.NoFileExists(t, third)
}

func TestUpload_TheCopyBelongsToItsUser(t *testing.T) {
	need.RealTime(t) // it writes to /tmp
	if os.Geteuid() != 0 {
		t.Skip("only root can give files to another user: run the test as root")
	}
	shared, err := os.MkdirTemp("/tmp", "muster-test-") // other users cannot reach t.TempDir
	require.NoError(t, err)
	defer os.RemoveAll(shared)
	h := newUploadHost(t, shared)
	h.user = &machine.User{Credential: syscall.Credential{Uid: 54321, Gid: 54322}}
	for mode, want := range map[fs.FileMode]string{0o700: "cannot enter", 0o777: "other users can change"} {
		require.NoError(t, os.Chmod(shared, mode))
		require.ErrorContains(t, h.Provide(t.Context(), h.order, h.user), want)
	}
	require.NoError(t, os.Chmod(shared, 0o755))
	dir := h.start()
	for path, want := range map[string]string{
		filepath.Dir(h.cached): "0 700", filepath.Join(dir, "../.."): "0 711", filepath.Dir(dir): "0 711", dir: "54321 700",
		filepath.Join(dir, "link"): "54321 777",
	} {
		info, err := os.Lstat(path)
		require.NoError(t, err)
		require.Equal(t, want, fmt.Sprintf("%d %o", ownerOf(info), info.Mode().Perm()), path)
	}

	own, _ := h.uploadDir(nil)
	require.NoError(t, os.Chown(own, 54321, -1))
	h.order.Generation++
	require.ErrorContains(t, h.createUploadDir(own, h.user), "belongs to another user")
	h.deleteLogs()
	h.sweep()
	require.DirExists(t, dir, "root deletes nothing below the directory of another user")

	ended, cancel := context.WithCancel(t.Context()) // it cannot download the archive again
	cancel()
	require.ErrorIs(t, h.Provide(ended, h.order, h.user), context.Canceled)
	other, _ := h.uploadDir(nil)
	require.NotEqual(t, own, other)
	require.NoError(t, os.CopyFS(filepath.Join(other, archivesDir), os.DirFS(filepath.Dir(h.cached))))
	require.Contains(t, h.start(), other, "a user who takes the name does not set the host aside")
}
