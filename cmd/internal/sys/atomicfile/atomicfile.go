package atomicfile

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// File is a temporary file that gets its final name when it is complete.
type File struct{ *os.File }

// Create returns a new file in dir, readable only by its owner. pattern is that of os.CreateTemp.
// The caller defers Discard.
func Create(dir, pattern string) (File, error) {
	file, err := os.CreateTemp(dir, pattern)
	return File{file}, err
}

// Beside returns a new hidden file in the directory of path.
func Beside(path string) (File, error) {
	return Create(filepath.Dir(path), "."+filepath.Base(path)+".*")
}

// Commit gives the file the name path, in the same directory. It returns when the content and the
// name are on the disk.
func (f File) Commit(path string) error {
	if err := f.Sync(); err != nil {
		return err
	}
	if err := f.rename(path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// Discard removes the file, unless it was committed.
func (f File) Discard() {
	_ = f.Close()
	_ = os.Remove(f.Name())
}

func (f File) rename(path string) error {
	if err := f.Close(); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// Mkdir creates a private directory durably, unless it exists.
func Mkdir(path string) error {
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDir(filepath.Dir(path)) // also if another caller has just created it
}

// syncDir makes the names in a directory durable, where that is possible. A user may have the right
// to write to a directory without the right to open it, and some file systems cannot sync one.
func syncDir(path string) error {
	dir, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	if err != nil {
		return err
	}
	err = dir.Sync()
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		err = nil
	}
	return cmp.Or(err, dir.Close())
}

// Write replaces the file at path with data, durably.
func Write(path string, data []byte) error { return write(path, data, File.Commit) }

// WriteUnsynced is Write without the wait for the disk. The file is whole after a crash of this
// process, but may be empty after a crash of the machine.
func WriteUnsynced(path string, data []byte) error { return write(path, data, File.rename) }

// Overwrite durably replaces the content in place, which is quicker than Write. An existing file
// must come from Write, and have the length of data. data must fit in 512 bytes, which a disk
// writes in one step. If the file cannot be opened, Overwrite calls Write.
func Overwrite(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|syscall.O_DSYNC, 0)
	if err != nil {
		return Write(path, data)
	}
	_, err = file.Write(data)
	return cmp.Or(err, file.Close())
}

func write(path string, data []byte, commit func(File, string) error) error {
	file, err := Beside(path)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	if err == nil {
		err = commit(file, path)
	}
	if err != nil {
		file.Discard()
	}
	return err
}
