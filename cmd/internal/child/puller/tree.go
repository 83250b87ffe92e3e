package puller

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	securejoin "github.com/cyphar/filepath-securejoin"
	"golang.org/x/sys/unix"
)

// Layers apply from the lowest on. An entry replaces the file at its path, but two directories
// merge. The whiteout .wh.NAME deletes NAME, and the opaque marker deletes all entries of its
// directory. Both affect only lower layers, wherever they stand in their own.
//
// Each system call here gets a resolved path: its directories contain no symbolic link, and the
// call does not follow its last element. No other process can change the tree in between.
const (
	whiteoutPrefix = ".wh."
	opaqueMarker   = ".wh..wh..opq"
	maxPathBytes   = 4096
)

// tree writes entries below the working directory.
type tree struct {
	*meter
	// inLayer has the hashes of the paths that this layer has written, and of their directories.
	// It is nil in the lowest layer, where whiteouts have no effect.
	inLayer map[uint64]struct{}
	seed    maphash.Seed
	// devices has the hashes of the paths of skipped devices, to which hard links may lead.
	devices map[uint64]bool
	// parent is the directory of the latest entry, which the next entry usually shares.
	parent struct {
		name, resolved string
		modified       time.Time
	}
}

func (t *tree) applyLayer(in io.Reader) error {
	archive := tar.NewReader(in)
	for {
		header, err := archive.Next()
		if err == io.EOF {
			t.inLayer = map[uint64]struct{}{} // for the next layer
			t.seed = maphash.MakeSeed()
			return t.leaveParent()
		}
		if err != nil {
			return err
		}
		if err := t.add(header, archive); err != nil {
			return fmt.Errorf("%.200q: %w", header.Name, err)
		}
	}
}

// localName returns a clean relative path. An absolute one begins at the root of the image.
func localName(name string) (string, error) {
	name = path.Clean(strings.TrimLeft(name, "/"))
	if !filepath.IsLocal(name) {
		return "", errors.New("it leads outside the image; do not trust this image, or build it again")
	}
	if len(name) > maxPathBytes {
		return "", syscall.ENAMETOOLONG
	}
	return name, nil
}

// resolve follows all links in a path as if the image were the root of the machine.
func resolve(name string) (string, error) { return securejoin.SecureJoin(".", name) }

// add applies one entry of a layer.
func (t *tree) add(header *tar.Header, content io.Reader) error {
	size := header.Size
	if header.Typeflag == tar.TypeDir || header.Typeflag == tar.TypeSymlink {
		size = blockBytes
	}
	if err := t.spend(size, 1); err != nil || header.Typeflag == tar.TypeXGlobalHeader {
		return err
	}
	name, err := localName(header.Name)
	if err != nil || name == "." {
		return err
	}
	dir, base := path.Dir(name), path.Base(name)
	if err := t.enterParent(dir); err != nil {
		return err
	}
	if strings.HasPrefix(base, whiteoutPrefix) {
		return t.whiteOut(t.parent.resolved, base)
	}
	name = path.Join(t.parent.resolved, base)
	t.markInLayer(name)
	err = t.create(name, header, content)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	keepNothing := func(string) bool { return false }
	if err := t.remove(name, keepNothing); err != nil {
		return err
	}
	return t.create(name, header, content)
}

// enterParent resolves the directory of an entry, and creates it if the layer has omitted it.
func (t *tree) enterParent(name string) error {
	if name == t.parent.name {
		return nil
	}
	if err := t.leaveParent(); err != nil {
		return err
	}
	resolved, err := resolve(name)
	if err != nil {
		return err
	}
	info, err := t.provideDir(resolved)
	if err != nil {
		return err
	}
	t.parent.name = name
	t.parent.resolved = resolved
	t.parent.modified = info.ModTime()
	for dir := resolved; dir != "."; dir = path.Dir(dir) {
		t.markInLayer(dir)
	}
	return nil
}

// leaveParent restores the modification time, which new entries have changed.
func (t *tree) leaveParent() error {
	t.parent.name = ""
	if t.parent.resolved == "" {
		return nil
	}
	return setTime(t.parent.resolved, t.parent.modified)
}

func (t *tree) provideDir(name string) (fs.FileInfo, error) {
	info, err := os.Lstat(name)
	if !errors.Is(err, fs.ErrNotExist) || name == "." {
		return info, err
	}
	if _, err := t.provideDir(path.Dir(name)); err != nil {
		return nil, err
	}
	if err := t.spend(blockBytes, 1); err != nil {
		return nil, err
	}
	if err := os.Mkdir(name, 0o755); err != nil {
		return nil, err
	}
	return os.Lstat(name)
}

func (t *tree) markInLayer(name string) {
	if t.inLayer != nil {
		t.inLayer[maphash.String(t.seed, name)] = struct{}{}
	}
}

func (t *tree) isInLayer(name string) bool {
	_, ok := t.inLayer[maphash.String(t.seed, name)]
	return ok
}

func (t *tree) whiteOut(dir, marker string) error {
	target := strings.TrimPrefix(marker, whiteoutPrefix)
	switch {
	case target == "", target == ".", target == "..":
		return errors.New("the whiteout names no file; do not trust this image, or build it again")
	case t.inLayer == nil:
		return nil
	case marker == opaqueMarker:
		return t.remove(dir, func(name string) bool { return name == dir || t.isInLayer(name) })
	}
	return t.remove(path.Join(dir, target), t.isInLayer)
}

// remove deletes a path and all below it, except the paths to keep.
func (t *tree) remove(name string, keep func(name string) bool) error {
	t.advance()
	t.parent.name = "" // its resolution may have used this path
	info, err := os.Lstat(name)
	if securejoin.IsNotExist(err) {
		return nil
	}
	if err == nil && info.IsDir() {
		err = forEachEntry(name, func(entry string) error { return t.remove(entry, keep) })
	}
	if err != nil || keep(name) {
		return err
	}
	return os.Remove(name)
}

// create returns fs.ErrExist, before it reads any content, if another file is in the way.
func (t *tree) create(name string, header *tar.Header, content io.Reader) error {
	mode := safeMode(header.FileInfo().Mode())
	var err error
	switch header.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse, tar.TypeCont:
		err = t.writeFile(name, mode, content)
	case tar.TypeDir:
		if info, statErr := os.Lstat(name); statErr == nil && info.IsDir() {
			err = os.Chmod(name, mode)
		} else {
			err = os.Mkdir(name, mode)
		}
	case tar.TypeSymlink:
		err = os.Symlink(header.Linkname, name)
	case tar.TypeFifo:
		err = syscall.Mkfifo(name, uint32(mode.Perm()))
	case tar.TypeLink:
		return t.hardLink(header.Linkname, name)
	case tar.TypeChar, tar.TypeBlock:
		return t.skipDevice(name)
	default:
		return fmt.Errorf("it has the unknown type %q", header.Typeflag)
	}
	if err != nil {
		return err
	}
	return setTime(name, header.ModTime)
}

// safeMode drops the set-id bits. It lets the owner read each file and change each directory.
func safeMode(mode fs.FileMode) fs.FileMode {
	if mode.IsDir() {
		return mode&(fs.ModePerm|fs.ModeSticky) | 0o700
	}
	return mode.Perm() | 0o400
}

func (t *tree) writeFile(name string, mode fs.FileMode, content io.Reader) error {
	// With O_NONBLOCK, package os saves four system calls for each file.
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL|syscall.O_NONBLOCK, mode)
	if err != nil {
		return err
	}
	for {
		if isLast, err := t.writePiece(file, content); isLast {
			return cmp.Or(err, file.Close())
		}
	}
}

// skipDevice omits a device node, which only root could create. It still replaces a lower file.
func (t *tree) skipDevice(name string) error {
	if _, err := os.Lstat(name); err == nil {
		return fs.ErrExist
	}
	if t.devices == nil {
		t.devices = map[uint64]bool{}
	}
	t.devices[maphash.String(deviceSeed, name)] = true
	return nil
}

var deviceSeed = maphash.MakeSeed()

func (t *tree) hardLink(target, name string) error {
	target, err := localName(target)
	if err != nil {
		return err
	}
	dir, err := resolve(path.Dir(target))
	if err != nil {
		return err
	}
	target = path.Join(dir, path.Base(target))
	if target == name {
		return nil // tar writes this for a file that it has received twice
	}
	err = os.Link(target, name)
	if !securejoin.IsNotExist(err) {
		return err
	}
	isCovered := strings.HasPrefix(name, "dev/") // by the host's /dev
	if isCovered || t.devices[maphash.String(deviceSeed, target)] {
		return t.skipDevice(name)
	}
	return fmt.Errorf("it is a hard link to %.200q, which is not in the image; build the image again", target)
}

func setTime(name string, modified time.Time) error {
	at, err := unix.TimeToTimespec(modified)
	if err != nil {
		return err
	}
	return unix.UtimesNanoAt(unix.AT_FDCWD, name, []unix.Timespec{at, at}, unix.AT_SYMLINK_NOFOLLOW)
}
