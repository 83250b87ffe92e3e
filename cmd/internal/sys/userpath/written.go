package userpath

import (
	"cmp"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// errForeignLink refuses a link to a file that the user does not own. That includes this process's
// files in /proc, which the kernel opens for any of its threads, whatever their user.
var errForeignLink = errors.New("it is a link to a file of another user")

// ErrElsewhere means that a link or a mount is in the way. Follow reads such a file.
var ErrElsewhere = errors.New("it is a link or a mount")

// Stamp changes when a file is written or replaced, even by one with the same time.
type Stamp struct {
	Inode uint64
	Size  int64
	// Changed and Modified are the times of the inode and of the content, in Unix nanoseconds.
	Changed, Modified int64
}

// Written is a file that a program has written for Muster.
type Written struct {
	Stamp
	// End has its last bytes.
	End []byte
}

// Peek reads the end of a file in a program's directory, up to most bytes. If most is 0, it only
// gets the stamp, which is cheaper. It returns ErrElsewhere for a link or a mount.
func Peek(user *syscall.Credential, path string, most int64) (w Written, err error) {
	dir, err := openDir(filepath.Dir(path))
	if err != nil {
		return w, err
	}
	defer unix.Close(dir)
	read := func(flags int, most int64) {
		var fd int
		fd, err = OpenBelow(dir, filepath.Base(path), flags)
		if err == nil {
			file := newFile(fd, path)
			defer file.Close()
			w, err = readEnd(file, user, false, most)
		}
	}
	read(OnlyPath, 0) // checks the kind of file first, since opening a device can have effects
	if err != nil || most == 0 {
		return w, err
	}
	userErr := asUser(user, func() { read(readFlags, most) })
	return w, cmp.Or(userErr, err)
}

// Follow is Peek through links and mounts. It may never return.
func Follow(user *syscall.Credential, path string, most int64) (w Written, err error) {
	var openErr error
	userErr := As(user, nil, func(files FS) {
		openErr = files.Read(path, func(file *os.File) { w, err = readEnd(file, user, true, most) })
	})
	return w, cmp.Or(userErr, openErr, err)
}

// readEnd returns the stamp and the last bytes of a regular file. followed means that a symbolic
// link may have led to it. Such a file must belong to the user, as must one with hard links.
func readEnd(file *os.File, user *syscall.Credential, followed bool, most int64) (w Written, err error) {
	var stat unix.Stat_t
	switch err := unix.Fstat(int(file.Fd()), &stat); {
	case err != nil:
		return w, err
	case stat.Mode&unix.S_IFMT == unix.S_IFLNK:
		return w, ErrElsewhere
	case stat.Mode&unix.S_IFMT != unix.S_IFREG:
		return w, ErrNotRegular
	case user != nil && stat.Uid != user.Uid && (followed || stat.Nlink > 1):
		return w, errForeignLink
	}
	w.Stamp = Stamp{Inode: stat.Ino, Size: stat.Size, Changed: stat.Ctim.Nano(), Modified: stat.Mtim.Nano()}
	end := make([]byte, max(min(w.Size, most), 0))
	n, err := file.ReadAt(end, w.Size-int64(len(end)))
	w.End = end[:n]
	if err == io.EOF { // the program has truncated it since
		return w, nil
	}
	return w, err
}

// Describe quotes the path of a file in a program's directory, with its target if it is a link.
// hide removes secrets from that target.
func Describe(path string, hide func(string) string) string {
	text := strconv.Quote(path)
	if dir, err := openDir(filepath.Dir(path)); err == nil {
		defer unix.Close(dir)
		target := make([]byte, unix.PathMax)
		if n, err := unix.Readlinkat(dir, filepath.Base(path), target); err == nil {
			shown := hide(string(target[:n]))
			text += ", a link to " + strconv.Quote(shown[:min(len(shown), 200)])
		}
	}
	return text
}

// Put replaces a file in a program's directory, and lets all users read it. On a full disk the new
// file may be empty.
func Put(path string, data []byte) error {
	dir, err := openDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	draft := "." + strconv.FormatUint(rand.Uint64(), 36)
	fd, err := unix.Openat(dir, draft, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	defer func() { _ = unix.Unlinkat(dir, draft, 0) }()
	_, err = unix.Write(fd, data)
	return errors.Join(err, unix.Fchmod(fd, 0o644), unix.Renameat(dir, draft, dir, filepath.Base(path)))
}

// Remove undoes Put, if there is such a file.
func Remove(path string) error {
	dir, err := openDir(filepath.Dir(path))
	if err == nil {
		defer unix.Close(dir)
		err = unix.Unlinkat(dir, filepath.Base(path), 0)
	}
	if err == unix.ENOENT {
		return nil
	}
	return err
}

// openDir opens a program's directory. Its parent belongs to the agent.
func openDir(path string) (int, error) {
	parent, err := retry(func() (int, error) { return unix.Open(filepath.Dir(path), OnlyPath|unix.O_DIRECTORY, 0) })
	if err != nil {
		return 0, err
	}
	defer unix.Close(parent)
	return OpenBelow(parent, filepath.Base(path), OnlyPath|unix.O_DIRECTORY)
}
