package imagetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// PublicDir returns a temporary directory that all users can read.
func PublicDir(t testing.TB) string {
	dir, err := os.MkdirTemp("", "image")
	require.NoError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	require.NoError(t, os.Chmod(dir, 0o755))
	return dir
}

// DockerArchive saves an image as `docker save` does, and returns the path.
func DockerArchive(t testing.TB, img v1.Image) string {
	path := filepath.Join(PublicDir(t), "image.tar")
	require.NoError(t, tarball.WriteToFile(path, name.MustParseReference("localhost/test:1"), img))
	require.NoError(t, os.Chmod(path, 0o644))
	return path
}

// Layout saves images as an OCI layout, and returns the directory.
func Layout(t testing.TB, images ...v1.Image) string {
	dir, err := layout.Write(PublicDir(t), empty.Index)
	require.NoError(t, err)
	for _, img := range images {
		require.NoError(t, dir.AppendImage(img))
	}
	run(t, exec.Command("chmod", "-R", "a+rX", string(dir)))
	return string(dir)
}

// OCIArchive saves an image as an archive of an OCI layout, and returns the path.
func OCIArchive(t testing.TB, img v1.Image) string {
	file, err := os.Create(filepath.Join(PublicDir(t), "image.tar"))
	require.NoError(t, err)
	defer file.Close()
	writeTar(t, file, FromHost(t, ".", Layout(t, img)))
	require.NoError(t, file.Chmod(0o644))
	return file.Name()
}

// RootDir unpacks an image without whiteouts, and returns the directory. The Config is lost.
func RootDir(t testing.TB, img v1.Image) string {
	need.Command(t, "install tar", "tar", "--version")
	dir := PublicDir(t)
	layers, err := img.Layers()
	require.NoError(t, err)
	for _, layer := range layers {
		content, err := layer.Uncompressed()
		require.NoError(t, err)
		tar := exec.Command("tar", "-xpf", "-", "-C", dir)
		tar.Stdin = content
		run(t, tar)
		require.NoError(t, content.Close())
	}
	return dir
}

// Squashfs packs a directory with mksquashfs and returns the path, or skips the test.
func Squashfs(t testing.TB, dir string, options ...string) string {
	need.Command(t, "install squashfs-tools", "mksquashfs", "-version")
	path := filepath.Join(PublicDir(t), "image.sqsh")
	run(t, exec.Command("mksquashfs", append([]string{dir, path, "-no-progress", "-mem", "64M"}, options...)...))
	require.NoError(t, os.Chmod(path, 0o644))
	return path
}

func run(t testing.TB, cmd *exec.Cmd) {
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s: %s", cmd, out)
}
