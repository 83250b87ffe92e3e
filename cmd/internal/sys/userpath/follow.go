package userpath

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// ErrNotRegular is the error for a directory, a FIFO, a socket or a device.
var ErrNotRegular = errors.New("it is no regular file")

// readFlags keep a FIFO or a lease from holding up an open.
const readFlags = unix.O_RDONLY | unix.O_NONBLOCK | unix.O_NOCTTY | unix.O_CLOEXEC

// Trace tells other goroutines which path one goroutine waits for. The zero value is ready for use.
type Trace struct{ path atomic.Pointer[string] }

// Enter notes a path until leave is called. t may be nil.
func (t *Trace) Enter(path string) (leave func()) {
	if t == nil {
		return func() {}
	}
	outer := t.path.Swap(&path)
	return func() { t.path.Store(outer) }
}

// Path returns the path of the call in progress; empty if there is none.
func (t *Trace) Path() string {
	if path := t.path.Load(); path != nil {
		return *path
	}
	return ""
}

// FS is the files as one user sees them. It is valid only during the call of As that has made it,
// and on that goroutine. Its errors omit the path.
type FS struct {
	user  *syscall.Credential
	trace *Trace
	root  string // empty = that of this process
}

// As calls f with the ids of a user, or of this process if user is nil. f must not start processes.
// trace may be nil.
func As(user *syscall.Credential, trace *Trace, f func(FS)) error {
	return asUser(user, func() { f(FS{user: user, trace: trace}) })
}

// In returns a view that resolves paths and links inside the root of a container. The view must not
// be used to write.
func (u FS) In(root string) FS {
	u.root = root
	return u
}

// Stat describes the file at path, and follows links.
func (u FS) Stat(path string) (fs.FileInfo, error) {
	defer u.trace.Enter(path)()
	located, done, err := u.locate(path)
	if err != nil {
		return nil, err
	}
	defer done()
	info, err := os.Stat(located)
	return info, errors.Unwrap(err)
}

// Resolve returns a path without its links, or as it is after an error.
func (u FS) Resolve(path string) string {
	defer u.trace.Enter(path)()
	if u.root != "" {
		return u.resolveInRoot(path)
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}

// Read opens a regular file for a call of read. It checks the kind first, since opening a device
// can have effects.
func (u FS) Read(path string, read func(*os.File)) error {
	defer u.trace.Enter(path)()
	if info, err := u.Stat(path); err != nil {
		return err
	} else if !info.Mode().IsRegular() {
		return ErrNotRegular
	}
	located, done, err := u.locate(path)
	if err != nil {
		return err
	}
	defer done()
	fd, err := retry(func() (int, error) { return unix.Open(located, readFlags, 0) })
	if err != nil {
		return err
	}
	file := newFile(fd, path)
	defer file.Close()
	read(file)
	return nil
}

// Append opens a regular file for writes at its end. It creates the file and its directories if
// they are missing. Write to it during a call of As, or the user's disk quota may not apply.
func (u FS) Append(path string) (*os.File, error) {
	defer u.trace.Enter(path)()
	dir, _ := filepath.Split(path) // Dir would remove a .. together with the link before it
	if info, err := u.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, ErrNotRegular
	} else if errors.Is(err, fs.ErrNotExist) && dir != "" {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return nil, errors.Unwrap(err)
		}
	}
	const flags = readFlags | unix.O_WRONLY | unix.O_APPEND | unix.O_CREAT // O_RDONLY is 0
	fd, err := retry(func() (int, error) { return unix.Open(path, flags, 0o666) })
	if err != nil {
		return nil, err
	}
	_ = unix.SetNonblock(fd, false) // avoids Go's poller; newFile would also clear O_APPEND
	return os.NewFile(uintptr(fd), path), nil
}

// Create writes a new file that only the user can read and run.
func (u FS) Create(path string, content []byte) error {
	defer u.trace.Enter(path)()
	fd, err := retry(func() (int, error) {
		return unix.Open(path, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o700)
	})
	if err != nil {
		return err
	}
	file := newFile(fd, path)
	_, err = file.Write(content)
	if err = cmp.Or(err, file.Close()); err != nil {
		_ = unix.Unlink(path)
	}
	return errors.Unwrap(err)
}

// Unlink deletes a file.
func (u FS) Unlink(path string) error {
	defer u.trace.Enter(path)()
	return unix.Unlink(path)
}

// mirroredDirs is the number of directories above a file whose entries Mirror links. Scripts find
// the top of their project by "..", but the directories above it may be huge.
const mirroredDirs = 3

// Mirror writes other content for a file below a new root, at the file's own path, and returns the
// path of that copy. The nearest directories above it have links to the entries of their originals.
// All are read-only, since a file that a program wrote there would vanish with the run. The parent
// of root must belong to the user.
func (u FS) Mirror(root, file string, content []byte) (string, error) {
	defer u.trace.Enter(file)()
	file, err := filepath.Abs(file)
	if err != nil {
		return "", err
	}
	copied := filepath.Join(root, file)
	if err := os.MkdirAll(filepath.Dir(copied), 0o700); err != nil {
		return "", errors.Unwrap(err)
	}
	err = u.Create(copied, content)
	for level, dir := 0, file; err == nil && dir != "/"; level++ {
		dir = filepath.Dir(dir)
		if level < mirroredDirs {
			err = linkEntries(filepath.Join(root, dir), dir)
		}
		err = cmp.Or(err, unix.Chmod(filepath.Join(root, dir), 0o500))
	}
	return copied, err
}

// linkEntries gives mirror a link to each entry of dir that it lacks.
func linkEntries(mirror, dir string) error {
	entries, _ := os.ReadDir(dir) // a user may pass through a directory without the right to list it
	for _, entry := range entries {
		err := unix.Symlink(filepath.Join(dir, entry.Name()), filepath.Join(mirror, entry.Name()))
		if err != nil && err != unix.EEXIST {
			return err
		}
	}
	return nil
}

// newFile wraps fd in a File. It clears O_NONBLOCK, so that Go's poller does not watch the file. A
// hung file in the poller could hold up all other goroutines.
func newFile(fd int, path string) *os.File {
	_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFL, 0)
	return os.NewFile(uintptr(fd), path)
}

// retry repeats a call that a signal of Go's runtime has interrupted.
func retry(call func() (int, error)) (int, error) {
	for {
		if fd, err := call(); err != unix.EINTR {
			return fd, err
		}
	}
}
