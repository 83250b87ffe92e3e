package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"muster/raftnode/internal/diskhook"
)

var errGone = errors.New("it was deleted or replaced while the server had it open")

var errSpecial = errors.New("it is a pipe, a socket or a device, and not a file")

// openFile is os.OpenFile for a data directory. Opening a named pipe would wait for ever, and a
// device may have no end.
func openFile(path string, flag int, mode os.FileMode) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() && !info.IsDir() {
		return nil, &os.PathError{Op: "open", Path: path, Err: errSpecial}
	}
	return os.OpenFile(path, flag, mode)
}

func openToRead(path string) (*os.File, error) { return openFile(path, os.O_RDONLY, 0) }

// maxSmallFile is how much is read of a file that describes others. Damage may give it any size.
const maxSmallFile = 1 << 20

// readHead is os.ReadFile for up to maxSmallFile bytes.
func readHead(path string) ([]byte, error) {
	file, err := openToRead(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, maxSmallFile))
}

// namedFile is an open file that must stay at a path. A deleted file still takes writes and syncs.
type namedFile struct {
	*os.File
	path string
	info os.FileInfo
}

func openNamed(path string, flag int, mode os.FileMode) (namedFile, error) {
	file, err := openFile(path, flag, mode)
	if err != nil {
		return namedFile{}, err
	}
	info, err := file.Stat()
	if err != nil {
		return namedFile{}, errors.Join(err, file.Close())
	}
	return namedFile{file, path, info}, nil
}

func (f namedFile) Name() string { return f.path }

func (f namedFile) checkName() error { return checkSameFile(f.path, f.info) }

// checkSameFile returns a Damage unless a path leads to the same file as before.
func checkSameFile(path string, before os.FileInfo) error {
	if hasInode(path, before) {
		return nil
	}
	now, err := os.Stat(path)
	isReplaced := err == nil && !os.SameFile(before, now)
	if isReplaced || errors.Is(err, os.ErrNotExist) {
		return newDamage(path, errGone)
	}
	return asDamage(path, err)
}

// directBlock is the alignment that reads need to bypass the page cache.
const directBlock = 4096

// directFile reads from the disk rather than the page cache, where the file system allows that.
type directFile struct {
	*os.File
	direct *os.File // nil without that
	pace   Pace
}

func openDirect(path string, pace Pace) (*directFile, error) {
	file, err := openToRead(path)
	if err != nil {
		return nil, asDamage(path, err)
	}
	direct, _ := os.OpenFile(path, os.O_RDONLY|directFlag, 0)
	return &directFile{file, direct, pace}, nil
}

func (f *directFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := f.pace(len(b)); err != nil {
		return 0, err
	}
	if f.direct == nil {
		return f.File.ReadAt(b, offset)
	}
	skip := int(offset % directBlock)
	blocks := make([]byte, (skip+len(b)+directBlock-1)&^(directBlock-1)) // Go aligns these sizes.
	n, err := syscall.Pread(int(f.direct.Fd()), blocks, offset-int64(skip))
	if errors.Is(err, syscall.EIO) {
		return 0, err
	}
	// The page cache supplies whatever is left, and reports the end of the file.
	copied := copy(b, blocks[skip:max(skip, n)])
	rest, err := f.File.ReadAt(b[copied:], offset+int64(copied))
	return copied + rest, err
}

func (f *directFile) Close() error {
	if f.direct != nil {
		_ = f.direct.Close()
	}
	return f.File.Close()
}

// readDirect passes a file to read, as it is on the disk.
func readDirect(path string, pace Pace, read func(io.Reader) error) error {
	file, err := openDirect(path, pace)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err == nil {
		err = read(io.NewSectionReader(file, 0, info.Size()))
	}
	return asDamage(path, err)
}

// readSmall returns a file that describes others, as it is on the disk.
func readSmall(path string) (b []byte, err error) {
	err = readDirect(path, unpaced, func(r io.Reader) (err error) {
		b, err = io.ReadAll(io.LimitReader(r, maxSmallFile))
		return err
	})
	return b, err
}

// writeSynced writes a file and waits until its content is on disk.
func writeSynced(path string, b []byte) error {
	f, err := openFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// renameSynced renames a file or directory and waits until the new name is on disk.
func renameSynced(from, to string) error {
	if err := diskhook.At(to, diskhook.BeforeRename); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return syncDirOf(to)
}

// moveIfPresent is renameSynced for a file that may be missing.
func moveIfPresent(from, to string) error {
	if found, err := exists(from); err != nil || !found {
		return err
	}
	return renameSynced(from, to)
}

func syncDirOf(path string) error {
	dir, err := os.Open(filepath.Dir(path))
	if err == nil {
		err = errors.Join(dir.Sync(), dir.Close())
	}
	if err != nil {
		return fmt.Errorf("sync the directory of %s: %w", path, err)
	}
	return nil
}

func exists(path string) (bool, error) {
	_, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// matchingNames returns the sorted names in a directory that match a pattern. Unlike a glob, it
// reports a directory that cannot be read. A missing one is empty.
func matchingNames(dir, pattern string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if matches, _ := filepath.Match(pattern, e.Name()); matches { // fails only for a malformed pattern
			names = append(names, e.Name())
		}
	}
	return names, err
}
