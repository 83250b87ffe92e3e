package puller

import (
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/stretchr/testify/require"

	it "muster/cmd/testing/imagetest"
	"muster/transport/image"
)

// request pins a name, and provides a directory below a closed one.
func request(t *testing.T, name string) Request {
	t.Helper()
	pinned, err := image.Pin(t.Context(), name)
	require.NoError(t, err)
	dir := filepath.Join(t.TempDir(), "closed", "root")
	require.NoError(t, os.MkdirAll(dir, 0o700))
	return Request{Image: pinned.Image, Credentials: pinned.Credentials, Dir: dir}
}

var otherUser = &syscall.Credential{Uid: 61_001, Gid: 61_002, Groups: []uint32{61_003}}

func asOtherUser(t *testing.T, r Request) Request {
	r.User = otherUser
	if os.Chown(r.Dir, int(r.User.Uid), int(r.User.Gid)) != nil {
		t.Skip("needs root")
	}
	return r
}

func mustPull(t *testing.T, r Request) Result {
	t.Helper()
	result, err := Pull(t.Context(), r)
	require.NoError(t, err)
	return result
}

func requireRefusal(t *testing.T, r Request, text string) error {
	t.Helper()
	_, err := Pull(t.Context(), r)
	require.ErrorContains(t, err, text)
	require.ErrorContains(t, err, "; ", "it has a remedy")
	beside, _ := os.ReadDir(filepath.Dir(r.Dir))
	require.Len(t, beside, 1)
	return err
}

func imageOf(t *testing.T, entries ...it.Entry) v1.Image {
	return it.Image(t, it.Config{}, it.PlainLayer(t, entries...))
}

func publicRegistry(t *testing.T) *it.Registry {
	registry := it.StartPublicRegistry(t)
	registry.Setenv(t)
	return registry
}

// listing has "/" for a directory, "-> TARGET" for a symbolic link, and the content of a file.
type listing map[string]string

func list(t *testing.T, dir string) listing {
	all := listing{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		require.NoError(t, err)
		name := strings.TrimPrefix(path, dir+"/")
		switch {
		case path == dir:
		case entry.IsDir():
			all[name] = "/"
		case entry.Type() == fs.ModeSymlink:
			target, err := os.Readlink(path)
			all[name] = "-> " + target
			return err
		default:
			content, err := os.ReadFile(path)
			all[name] = string(content)
			return err
		}
		return nil
	}))
	return all
}

func stat(t *testing.T, dir, name string) *syscall.Stat_t {
	info, err := os.Lstat(filepath.Join(dir, name))
	require.NoError(t, err)
	return info.Sys().(*syscall.Stat_t)
}

func save(t *testing.T, content []byte) string {
	path := filepath.Join(it.PublicDir(t), "image")
	require.NoError(t, os.WriteFile(path, content, 0o644))
	require.NoError(t, os.Chmod(path, 0o644))
	return path
}

func read(t *testing.T, path string) []byte {
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return content
}

func noise(size int) string {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	return string(content)
}
