package image

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/input"
)

// Jobs store fingerprints, and hosts of other releases compute them again. So the bytes that this
// file hashes must never change. They omit inodes, owners and fractions of seconds, which differ
// between the clients of a network file system.
const (
	samples     = 32
	sampleBytes = 128 << 10
)

// maxWalkedFiles is the most files that hosts unpack. It ends the walk of a directory that was
// named by mistake, such as a whole file server. Tests change it.
var maxWalkedFiles = 4_000_000

func pinPath(ctx context.Context, text string) (Pinned, error) {
	path, err := input.Abs(input.ExpandHome(text))
	if err != nil {
		return Pinned{}, err
	}
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return Pinned{}, fmt.Errorf("%w; give a path that you can read here and on the hosts", err)
	}
	defer file.Close()
	digest, err := Fingerprint(file, ctx.Err)
	return Pinned{Image: &musterv1.Image{Name: path, Digest: digest}}, err
}

// Fingerprint returns the digest of an image that is a file or a directory. For a file it covers
// the size, the modification time and 4 MiB of samples. For a directory it covers the name, mode,
// size and modification time of each file. So it detects accidents, but not forgery.
//
// Fingerprint calls step before each sample or file, and stops at its error.
func Fingerprint(file *os.File, step func() error) (string, error) {
	info, err := file.Stat()
	if err != nil {
		return "", err
	}
	sum := sha256.New()
	switch {
	case info.IsDir():
		err = describeTree(sum, &boundedTree{FS: os.DirFS(file.Name()), left: maxWalkedFiles}, step)
	case info.Mode().IsRegular():
		err = describeFile(sum, file, info, step)
	default:
		err = errors.New("the path is neither a file nor a directory; save the image to a file")
	}
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; make all files of the image readable", err)
	}
	return fmt.Sprintf("sha256:%x", sum.Sum(nil)), err
}

func describeFile(out io.Writer, file *os.File, info fs.FileInfo, step func() error) error {
	fmt.Fprintf(out, "file %d %d\n", info.Size(), info.ModTime().Unix())
	lastOffset := max(info.Size()-sampleBytes, 0)
	for i := range int64(samples) {
		if err := step(); err != nil {
			return err
		}
		if _, err := io.Copy(out, io.NewSectionReader(file, lastOffset*i/(samples-1), sampleBytes)); err != nil {
			return err
		}
	}
	return nil
}

// boundedTree lists a limited number of files, also if one directory has them all.
type boundedTree struct {
	fs.FS
	left int
}

// ReadDir implements fs.ReadDirFS.
func (t *boundedTree) ReadDir(name string) ([]fs.DirEntry, error) {
	dir, err := t.Open(name)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	entries, err := dir.(fs.ReadDirFile).ReadDir(t.left + 1)
	if err != nil && err != io.EOF {
		return nil, err
	}
	t.left -= len(entries)
	if t.left < 0 {
		return nil, fmt.Errorf("it has more than %d files; check the path, or move data out of the image", maxWalkedFiles)
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return cmp.Compare(a.Name(), b.Name()) })
	return entries, nil
}

func describeTree(out io.Writer, tree fs.FS, step func() error) error {
	return fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err := cmp.Or(err, step()); err != nil {
			return err
		}
		fmt.Fprintf(out, "%s\x00", name)
		if entry.IsDir() {
			return nil
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%o %d %d\n", info.Mode(), info.Size(), info.ModTime().Unix())
		return nil
	})
}
