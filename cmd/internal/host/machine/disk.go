package machine

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
)

// probeBytes is more than the files that the start of a rank writes.
const probeBytes = 16 << 10

// ProbeDir tests a directory by writing a file, which also detects quotas and read-only mounts.
func ProbeDir(dir string) error {
	f, err := os.CreateTemp(dir, ".muster-probe-")
	if err == nil {
		_ = os.Remove(f.Name())
		_, err = f.Write(make([]byte, probeBytes))
		_ = f.Close()
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("cannot write to %s: %w", dir, pathErr.Err)
	}
	return err
}

// IsFull reports whether a disk or a quota is full.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

func (m *localMachine) Create(path string) (io.WriteCloser, error) {
	_ = os.Remove(path) // a reader may still have it open
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	return createdFile{file, &m.writeback}, nil
}

// createdFile is a file whose Close starts to flush it to the disk in the background.
type createdFile struct {
	*os.File
	writeback *writeback
}

func (f createdFile) Close() error {
	f.writeback.add(f.Stat, func() (*os.File, error) {
		fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0) // the flush outlasts f
		return os.NewFile(uintptr(fd), f.Name()), err
	})
	return f.File.Close()
}

func (m *localMachine) Unpack(dir, name string, content io.Reader, a *musterv1.Archive, u *User) error {
	if err := cmp.Or(os.Mkdir(dir, 0o700), os.Mkdir(filepath.Join(dir, name), 0o700)); err != nil {
		return err
	}
	root, err := os.OpenRoot(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	defer root.Close()
	if err := archive.Unpack(content, a, root); err != nil {
		return err
	}
	// Queue large files for a background flush, and hand every entry to the user.
	err = filepath.WalkDir(root.Name(), func(path string, entry fs.DirEntry, err error) error {
		if err == nil {
			relative := "." + path[len(root.Name()):]
			m.writeback.add(entry.Info, func() (*os.File, error) { return root.Open(relative) })
		}
		if !u.IsOther() {
			return nil
		}
		return cmp.Or(err, os.Lchown(path, int(u.Uid), int(u.Gid)))
	})
	if err != nil || !u.IsOther() {
		return err
	}
	return os.Chmod(dir, 0o711) // last, so that no process of the user can have changed the tree
}

// Space is room on a file system.
type Space struct{ Bytes, Files int64 }
