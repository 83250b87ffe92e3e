package imagetest

import (
	"archive/tar"
	"bytes"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// Modified is the modification time of entries that have no other.
var Modified = time.Unix(1_700_000_000, 0)

// Entry is a member of a layer.
type Entry struct {
	tar.Header
	Content  string
	hostPath string // replaces Content
}

// File returns a regular file. A name such as "etc/.wh.motd" makes it a whiteout.
func File(name, content string) Entry {
	header := tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: int64(len(content))}
	return Entry{Header: header, Content: content}
}

// Dir returns a directory.
func Dir(name string) Entry {
	return Entry{Header: tar.Header{Typeflag: tar.TypeDir, Name: name, Mode: 0o755}}
}

// Symlink returns a symbolic link.
func Symlink(name, target string) Entry {
	return Entry{Header: tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target, Mode: 0o777}}
}

// HardLink returns another name of an earlier entry.
func HardLink(name, target string) Entry {
	return Entry{Header: tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: target, Mode: 0o644}}
}

// WithMode returns the entry with other permissions.
func (e Entry) WithMode(mode int64) Entry {
	e.Mode = mode
	return e
}

// FromHost returns a file or a whole directory of this machine under a name in the image.
func FromHost(t testing.TB, name, hostPath string) (entries []Entry) {
	root, err := filepath.EvalSymlinks(hostPath)
	require.NoError(t, err)
	require.NoError(t, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		require.NoError(t, err)
		target, _ := os.Readlink(path)
		header, err := tar.FileInfoHeader(info, target)
		require.NoError(t, err)
		header.Name = filepath.Join(".", name, strings.TrimPrefix(path, root))
		header.ModTime = header.ModTime.Truncate(time.Second)
		entries = append(entries, Entry{Header: *header, hostPath: path})
		return nil
	}))
	return entries
}

// Program returns a program of this machine under a name, and its shared libraries at their paths.
func Program(t testing.TB, name, hostPath string) []Entry {
	need.Command(t, "install libc-bin", "ldd", "--version")
	entries := FromHost(t, name, hostPath)
	libraries, _ := exec.Command("ldd", hostPath).Output() // it fails for a static program
	for _, match := range regexp.MustCompile(`(/\S+) \(0x`).FindAllStringSubmatch(string(libraries), -1) {
		entries = append(entries, FromHost(t, match[1], match[1])...)
	}
	return entries
}

func writeTar(t testing.TB, out io.Writer, entries []Entry) {
	archive := tar.NewWriter(out)
	for _, entry := range entries {
		if entry.ModTime.IsZero() {
			entry.ModTime = Modified
		}
		require.NoError(t, archive.WriteHeader(&entry.Header))
		content := io.NopCloser(strings.NewReader(entry.Content))
		if entry.hostPath != "" && entry.Typeflag == tar.TypeReg {
			file, err := os.Open(entry.hostPath)
			require.NoError(t, err)
			content = file
		}
		_, err := io.Copy(archive, content)
		require.NoError(t, err)
		require.NoError(t, content.Close())
	}
	require.NoError(t, archive.Close())
}

// Tar returns the entries as an archive.
func Tar(t testing.TB, entries ...Entry) []byte {
	var out bytes.Buffer
	writeTar(t, &out, entries)
	return out.Bytes()
}

// Layer returns a layer with gzip. It is kept in a file, so it may be large.
func Layer(t testing.TB, entries ...Entry) v1.Layer {
	return compressedLayer(t, types.OCILayer, entries, func(out io.Writer) (io.WriteCloser, error) {
		return gzip.NewWriterLevel(out, gzip.BestSpeed)
	})
}

// ZstdLayer is Layer with zstd.
func ZstdLayer(t testing.TB, entries ...Entry) v1.Layer {
	return compressedLayer(t, types.OCILayerZStd, entries, func(out io.Writer) (io.WriteCloser, error) {
		return zstd.NewWriter(out, zstd.WithEncoderLevel(zstd.SpeedFastest))
	})
}

// PlainLayer returns a layer without compression, which is kept in memory.
func PlainLayer(t testing.TB, entries ...Entry) v1.Layer {
	return static.NewLayer(Tar(t, entries...), types.OCIUncompressedLayer)
}

type compressor func(io.Writer) (io.WriteCloser, error)

func compressedLayer(t testing.TB, kind types.MediaType, entries []Entry, compress compressor) v1.Layer {
	file, err := os.Create(filepath.Join(t.TempDir(), "layer"))
	require.NoError(t, err)
	defer file.Close()
	out, err := compress(file)
	require.NoError(t, err)
	writeTar(t, out, entries)
	require.NoError(t, out.Close())
	layer, err := tarball.LayerFromFile(file.Name(), tarball.WithMediaType(kind))
	require.NoError(t, err)
	return layer
}

// Config has the variables, the entry point and the working directory of an image.
type Config = v1.Config

// Image returns an image for this machine.
func Image(t testing.TB, config Config, layers ...v1.Layer) v1.Image {
	return ImageFor(t, "linux/"+runtime.GOARCH, config, layers...)
}

// ImageFor returns an image for a platform such as "linux/s390x".
func ImageFor(t testing.TB, platform string, config Config, layers ...v1.Layer) v1.Image {
	p, err := v1.ParsePlatform(platform)
	require.NoError(t, err)
	img := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	img, err = mutate.ConfigFile(img, &v1.ConfigFile{
		OS: p.OS, Architecture: p.Architecture, Variant: p.Variant, Config: config, RootFS: v1.RootFS{Type: "layers"},
	})
	require.NoError(t, err)
	img, err = mutate.AppendLayers(img, layers...)
	require.NoError(t, err)
	return img
}

// Index returns an index of images for different platforms.
func Index(t testing.TB, images ...v1.Image) v1.ImageIndex {
	var index v1.ImageIndex = empty.Index
	for _, img := range images {
		config, err := img.ConfigFile()
		require.NoError(t, err)
		entry := mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: config.Platform()}}
		index = mutate.AppendManifests(index, entry)
	}
	return index
}

// BusyboxLayer returns a shell and the usual commands in /bin, or skips the test.
func BusyboxLayer(t testing.TB) v1.Layer {
	need.Command(t, "install busybox-static", "busybox", "true")
	program, err := exec.LookPath("busybox")
	require.NoError(t, err)
	commands, err := exec.Command(program, "--list").Output()
	require.NoError(t, err)
	entries := []Entry{
		Dir("bin"), Dir("etc"), Dir("tmp").WithMode(0o1777), Dir("usr"), Symlink("usr/bin", "../bin"),
		File("etc/passwd", "root:x:0:0:root:/root:/bin/sh\n"), File("etc/group", "root:x:0:\n"),
	}
	for command := range strings.FieldsSeq(string(commands)) {
		if command != "busybox" {
			entries = append(entries, Symlink("bin/"+command, "busybox"))
		}
	}
	return PlainLayer(t, append(entries, Program(t, "bin/busybox", program)...)...)
}

// Busybox returns a small image that runs, or skips the test. The marker is the line in /marker
// and the value of IMAGE_MARKER. The entry point prints "entry point of MARKER".
func Busybox(t testing.TB, marker string, more ...v1.Layer) v1.Image {
	config := Config{
		Env:        []string{"PATH=/image/bin:/bin", "IMAGE_MARKER=" + marker},
		Entrypoint: []string{"/bin/echo", "entry point of"},
		Cmd:        []string{marker},
	}
	layers := []v1.Layer{BusyboxLayer(t), Layer(t, File("marker", marker+"\n"))}
	return Image(t, config, append(layers, more...)...)
}
