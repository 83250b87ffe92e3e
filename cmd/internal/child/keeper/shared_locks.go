package keeper

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/userpath"
)

const (
	// TouchInterval is how often a Hold renews the times of its directories. Cleaners count in hours
	// or days.
	TouchInterval = 10 * time.Minute
	// maxTouched bounds the files of a directory whose times are renewed. A program can create any
	// number.
	maxTouched = 64
)

// Hold protects the directories of a program from cleaners of /tmp. systemd-tmpfiles skips a tree
// whose root has a flock. tmpwatch and find only compare times, which Touch renews.
//
// It ignores errors, since the program can run without it. It is not safe for concurrent use.
type Hold struct {
	dirs []lockedDir // a parent precedes its child
}

type lockedDir struct {
	path string
	user *syscall.Credential // may write to it; nil = only its owner
	// temporary means that Renew creates it again. A Spec.Dir would be useless without its files.
	temporary bool
	// inner is true for the user's private directory, whose parent is the previous entry of dirs.
	inner bool
	file  *os.File // nil while it is not locked
}

// NewHold holds the Dir, the SharedDir and the TempDir of a Spec.
func NewHold(s Spec) *Hold {
	h := &Hold{}
	if s.Dir != "" {
		h.dirs = append(h.dirs, lockedDir{path: s.Dir})
	}
	if root := SharedRoot(s.SharedDir); root != s.SharedDir && s.User != nil {
		h.dirs = append(h.dirs,
			lockedDir{path: root, temporary: true},
			lockedDir{path: s.SharedDir, user: s.User, inner: true})
	} else if s.SharedDir != "" { // an older agent has made no outer directory
		h.dirs = append(h.dirs, lockedDir{path: s.SharedDir, user: s.User, temporary: true})
	}
	if s.TempDir != "" {
		h.dirs = append(h.dirs,
			lockedDir{path: filepath.Dir(s.TempDir), temporary: true},
			lockedDir{path: s.TempDir, temporary: true})
	}
	h.Renew()
	return h
}

// Renew locks the directories, and creates the temporary ones again if they were deleted.
func (h *Hold) Renew() {
	for i := range h.dirs {
		d := &h.dirs[i]
		switch {
		case d.inner:
			_ = d.file.Close()
			d.file, _ = OpenUsersDir(h.dirs[i-1].file, sharedName, d.user)
		case d.temporary:
			var err error
			d.file, err = HoldDir(d.file, d.path, d.user)
			if err != nil {
				return // create nothing below the directory of another user
			}
		case d.file == nil:
			d.file, _ = lockDir(d.path, ".")
		}
	}
}

// Touch calls Renew, and sets the times of the directories and their files to the present.
func (h *Hold) Touch() {
	h.Renew()
	for _, d := range h.dirs {
		if d.file == nil {
			continue
		}
		_, _ = d.file.Seek(0, io.SeekStart)
		names, _ := d.file.Readdirnames(maxTouched)
		for _, name := range append(names, ".") {
			touch(d.file, name)
		}
	}
}

// touch sets the times of a file to the present. It skips a hard link, which may lead to the file
// of another user.
func touch(dir *os.File, name string) {
	fd, err := userpath.OpenBelow(int(dir.Fd()), name, userpath.OnlyPath)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	var stat unix.Stat_t
	if unix.Fstat(fd, &stat) == nil && (stat.Nlink == 1 || stat.Mode&unix.S_IFMT == unix.S_IFDIR) {
		// For a symbolic link, this touches the link itself.
		_ = unix.UtimesNanoAt(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", fd), nil, 0)
	}
}

// Release ends the hold. Later calls of its methods do nothing.
func (h *Hold) Release() {
	for _, d := range h.dirs {
		_ = d.file.Close()
	}
	h.dirs = nil
}

// HoldDir returns the temporary directory at path, with a shared flock. It closes earlier, which is
// a former result or nil. It creates a missing directory, and shares it with the user's group
// unless user is nil. It fails if another user owns the directory.
func HoldDir(earlier *os.File, path string, user *syscall.Credential) (*os.File, error) {
	defer earlier.Close()
	dir, err := lockDir(filepath.Dir(path), filepath.Base(path))
	missing := errors.Is(err, fs.ErrNotExist)
	if missing {
		_ = os.Mkdir(path, 0o700) // the agent and the keeper may both try
		dir, err = lockDir(filepath.Dir(path), filepath.Base(path))
	}
	if err != nil {
		return nil, err
	}
	if !isOwn(dir) { // any user can take a free name in /tmp
		_ = dir.Close()
		return nil, fmt.Errorf("the directory %s belongs to another user", path)
	}
	if missing && user != nil {
		_ = dir.Chown(-1, int(user.Gid))
		_ = dir.Chmod(0o770)
	}
	return dir, nil
}

// lockDir opens a directory with OpenBelow, and takes a shared flock if the file system has locks.
func lockDir(parent, name string) (*os.File, error) {
	path := filepath.Join(parent, name)
	fd, err := unix.Open(parent, userpath.OnlyPath|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		fd, err = userpath.OpenBelow(fd, name, unix.O_DIRECTORY)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	_ = unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB)
	return os.NewFile(uintptr(fd), path), nil
}

func isOwn(dir *os.File) bool {
	info, err := dir.Stat()
	return err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

// PortLock returns the abstract socket that a keeper binds while its program may need a port. The
// agent's own lock would end with the agent.
func PortLock(port uint32) string { return fmt.Sprintf("@muster-port-%d-kept", port) }

// CPULock returns the abstract socket that a keeper binds while its program is pinned to a CPU.
func CPULock(cpu int) string { return fmt.Sprintf("@muster-cpu-%d-kept", cpu) }

// LockName binds an abstract socket, whose name begins with @. It fails if another socket has it.
func LockName(name string) (io.Closer, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|socketCloseOnExec, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.Bind(fd, &unix.SockaddrUnix{Name: name}); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}
