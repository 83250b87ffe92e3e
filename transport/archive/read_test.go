package archive

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func file(name string, size int64) *tar.Header {
	return &tar.Header{Name: name, Size: size, Mode: 0o644}
}
func directory(name string) *tar.Header { return &tar.Header{Name: name, Typeflag: tar.TypeDir} }

func symlink(name, target string) *tar.Header {
	return &tar.Header{Name: name, Linkname: target, Typeflag: tar.TypeSymlink}
}

func hardLink(name, target string) *tar.Header {
	return &tar.Header{Name: name, Linkname: target, Typeflag: tar.TypeLink}
}

// tarOf returns a tar file whose files are full of the letter x.
func tarOf(t testing.TB, headers ...*tar.Header) []byte {
	var plain bytes.Buffer
	w := tar.NewWriter(&plain)
	for _, h := range headers {
		require.NoError(t, w.WriteHeader(h))
		_, err := w.Write(bytes.Repeat([]byte("x"), int(h.Size)))
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	return plain.Bytes()
}

const declaredBytes = 1 << 16

// compress returns an archive with the right hash and size.
func compress(plain []byte) ([]byte, *musterv1.Archive) {
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed)
	_, _ = w.Write(plain)
	_ = w.Close()
	return packed.Bytes(), describe(packed.Bytes())
}

func describe(packed []byte) *musterv1.Archive {
	hash := sha256.Sum256(packed)
	return &musterv1.Archive{Hash: hash[:], Bytes: uint64(len(packed)), UnpackedBytes: declaredBytes}
}

// unpack unpacks into a new directory, and requires that nothing appears beside it.
func unpack(t *testing.T, packed []byte, a *musterv1.Archive) (dir string, err error) {
	t.Helper()
	parent, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	dir = filepath.Join(parent, "copy")
	require.NoError(t, os.Mkdir(dir, 0o700))
	root, err := os.OpenRoot(dir)
	require.NoError(t, err)
	defer root.Close()
	err = Unpack(bytes.NewReader(packed), a, root)
	beside, _ := os.ReadDir(parent)
	require.Len(t, beside, 1)
	return dir, err
}

// contentOf describes each entry below a directory.
func contentOf(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		name, _ := filepath.Rel(dir, path)
		info, err := d.Info()
		require.NoError(t, err)
		require.Zero(t, info.Mode()&^(fs.ModeDir|fs.ModeSymlink|fs.ModePerm), name)
		if target, err := os.Readlink(path); err == nil {
			all[name] = "-> " + target
		} else if d.IsDir() {
			all[name] = "/"
		} else if text, _ := os.ReadFile(path); info.Mode()&0o100 != 0 {
			all[name] = "*" + string(text)
		} else {
			all[name] = string(text)
		}
		return nil
	}))
	return all
}

// Other tools name the top, leave out directories, and write hard links and global headers.
func TestUnpack_AcceptsOrdinaryTarFiles(t *testing.T) {
	long := strings.Repeat("ü", 120)
	plain := tarOf(t,
		&tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{"comment": "a commit"}},
		directory("./"), file("./a/b/c", 2), directory("a/"), hardLink("./same", "./a/b/c"), symlink("a/up", "../a/./b"), file(long, 0),
		&tar.Header{Name: "run", Mode: 0o6777, Size: 1}, &tar.Header{Name: "closed/", Typeflag: tar.TypeDir, Mode: 0o1000}, file("closed/f", 1))
	packed, a := compress(append(plain, make([]byte, 10240)...))
	require.NoError(t, Check(iotest.DataErrReader(bytes.NewReader(packed)), a))
	dir, err := unpack(t, packed, a)
	require.NoError(t, err)
	require.Equal(t, map[string]string{
		"a": "/", "a/b": "/", "a/b/c": "xx", "same": "xx", "a/up": "-> ../a/./b", long: "", "run": "*x", "closed": "/", "closed/f": "x",
	}, contentOf(t, dir))
}

// badEntries are archives by a part of their refusal.
var badEntries = []struct {
	want    string
	headers []*tar.Header
}{
	{"leads outside", []*tar.Header{file("../beside", 1)}},
	{"leads outside", []*tar.Header{file("a/../../beside", 1)}},
	{"leads outside", []*tar.Header{directory("/")}},
	{"can lead outside", []*tar.Header{symlink("up", "..")}},
	{"can lead outside", []*tar.Header{symlink("a/up", "../..")}},
	{"can lead outside", []*tar.Header{symlink("top", "/")}},
	{"can lead outside", []*tar.Header{symlink("here", "."), symlink("up", "here/..")}},
	{"can lead outside", []*tar.Header{symlink("a/b/up", "top/.."), symlink("a/b/top", "../..")}},
	{"not a directory", []*tar.Header{symlink("here", "."), symlink("here/up", "..")}},
	{"not a directory", []*tar.Header{directory("a"), symlink("b", "a"), file("b/c/d", 1)}},
	{"occurs twice", []*tar.Header{symlink("a", "b"), file("./a", 1)}},
	{"occurs twice", []*tar.Header{file("a/b", 1), symlink("a", ".")}},
	{"occurs twice", []*tar.Header{symlink(".", "a")}},
	{"earlier file", []*tar.Header{hardLink("a", "../beside")}},
	{"earlier file", []*tar.Header{symlink("a/top", ".."), hardLink("up", "a/top")}},
	{"not a file", []*tar.Header{{Name: "null", Typeflag: tar.TypeChar}}},
	{"not a file", []*tar.Header{{Name: "pipe", Typeflag: tar.TypeFifo}}},
	{"too long", []*tar.Header{file(strings.Repeat("a", 256), 0)}},
	{"too long", []*tar.Header{file(strings.Repeat("a/", 600)+"a", 0)}},
	{"more than the declared", []*tar.Header{file("a", declaredBytes), file("b", 1)}},
}

func TestRead_RefusesBadEntries(t *testing.T) {
	for _, bad := range badEntries {
		packed, a := compress(tarOf(t, bad.headers...))
		_, unpacked := unpack(t, packed, a)
		for _, err := range []error{Check(bytes.NewReader(packed), a), unpacked} {
			require.ErrorIs(t, err, ErrInvalid, bad.want)
			require.ErrorContains(t, err, bad.want)
		}
	}
}

func TestCheck_RefusesWrongBytes(t *testing.T) {
	plain := tarOf(t, file("a", 5000))
	packed, a := compress(plain)
	refuses := func(want string, packed []byte, a *musterv1.Archive) {
		t.Helper()
		err := Check(bytes.NewReader(packed), a)
		require.ErrorIs(t, err, ErrInvalid)
		require.ErrorContains(t, err, want)
	}
	for size := range len(packed) {
		refuses("cut off", packed[:size], a)
		refuses("not a complete tar file", packed[:size], describe(packed[:size]))
	}
	longer := append(slices.Clone(packed), "and more than a header"...)
	refuses("more than the declared", longer, a)
	refuses("not a complete tar file", longer, describe(longer))
	refuses("hash", packed, &musterv1.Archive{Hash: make([]byte, 32), Bytes: a.Bytes, UnpackedBytes: a.UnpackedBytes})
	packed, a = compress(plain[:2000])
	refuses("not a complete tar file", packed, a)

	broken := errors.New("the connection broke")
	err := Check(io.MultiReader(bytes.NewReader(packed[:20]), iotest.ErrReader(broken)), a)
	require.ErrorIs(t, err, broken)
	require.NotErrorIs(t, err, ErrInvalid)
}

func TestCheck_RefusesBombs(t *testing.T) {
	comment := &tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{"comment": strings.Repeat("x", 1<<19)}}
	var deep []*tar.Header
	for i := range MaxEntries/50 + 1 {
		deep = append(deep, file(fmt.Sprint(i, strings.Repeat("/a", 49)), 0))
	}
	var long []*tar.Header
	for i := range 100 {
		long = append(long, file(fmt.Sprint(i, strings.Repeat("/a", 500)), 0))
	}
	for _, bomb := range []struct {
		want  string
		plain []byte
	}{
		{"far more", make([]byte, 2*baseOverhead)},
		{"far more", tarOf(t, comment, comment, comment)},
		{"entries", tarOf(t, deep...)},
		{"its names", tarOf(t, long...)},
	} {
		packed, a := compress(bomb.plain)
		require.ErrorContains(t, Check(bytes.NewReader(packed), a), bomb.want)
	}
}

// Hosts agree with servers on each tar file, and no link of a copy leads outside.
func FuzzUnpack(f *testing.F) {
	f.Add(tarOf(f, directory("a/"), file("a/b", 3), symlink("a/c", "../a/b"), hardLink("d", "a/b"), file(strings.Repeat("e", 200), 1)))
	for _, bad := range badEntries[:17] {
		f.Add(tarOf(f, bad.headers...))
	}
	f.Fuzz(func(t *testing.T, plain []byte) {
		packed, a := compress(withChecksums(plain))
		checked := Check(bytes.NewReader(packed), a)
		dir, err := unpack(t, packed, a)
		if checked != nil {
			require.ErrorIs(t, checked, ErrInvalid)
			require.Error(t, err)
		} else {
			require.NoError(t, err)
		}
		for name, content := range contentOf(t, dir) {
			require.LessOrEqual(t, len(content), declaredBytes+1)
			if target, err := filepath.EvalSymlinks(filepath.Join(dir, name)); err == nil {
				require.True(t, strings.HasPrefix(target+"/", dir+"/"), "%s leads to %s", name, target)
			}
		}
	})
}

// withChecksums repairs the headers of a tar file. Otherwise hardly any mutation of one would get
// past its checksum.
func withChecksums(plain []byte) []byte {
	plain = slices.Clone(plain)
	for block := range slices.Chunk(plain, 512) {
		if len(block) == 512 && bytes.HasPrefix(block[257:], []byte("ustar")) {
			copy(block[148:156], "        ")
			sum := 0
			for _, b := range block {
				sum += int(b)
			}
			copy(block[148:], fmt.Sprintf("%06o\x00", sum))
		}
	}
	return plain
}
