package machine

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/userpath"
)

// A removal works relative to open directories, so a program cannot redirect it with a link. It
// holds one descriptor for each level. At the depth maxOpenDirs it does not descend, but moves the
// subdirectory up to a shallow level. That level repeats its pass until a pass removes nothing.

// maxOpenDirs bounds the descriptors of one removal, however deep its tree is.
const maxOpenDirs = 32

// RemoveTree is os.RemoveAll for a tree that a program has written. It follows no link, enters no
// mount, and also removes the read-only directories that some tools make. It spares a directory of
// another user that is older than the tree: the job cannot have created that directory, and a user
// may have moved it there so that root deletes it.
//
// It can take any time. Users must not be able to change the directories above path.
func RemoveTree(path string) error {
	if err := os.Remove(path); err == nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	parent, err := os.OpenFile(filepath.Dir(path), unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer parent.Close()
	top := level{dir: parent, removed: new(int)}
	if err := top.remove(filepath.Base(path)); err != nil {
		return &fs.PathError{Op: "remove", Path: path, Err: err}
	}
	return nil
}

// level is a directory that RemoveTree empties.
type level struct {
	dir     *os.File
	stat    unix.Stat_t
	depth   int
	shallow *os.File // the ancestor into which directories that lie too deep are moved
	born    int64    // when the root of the tree was created; 0 if unknown
	removed *int     // entries of the whole tree that were removed or moved up
}

// remove deletes one entry of any type. A missing one is no error.
func (l level) remove(name string) error {
	fd := int(l.dir.Fd())
	err := unix.Unlinkat(fd, name, 0)
	if err != nil {
		err = unix.Unlinkat(fd, name, unix.AT_REMOVEDIR) // EBUSY for a mount
	}
	if err == unix.ENOTEMPTY || err == unix.EEXIST {
		err = l.removeFull(name)
	}
	if err == nil {
		*l.removed++
	} else if err != unix.ENOENT {
		return err
	}
	return nil
}

// removeFull deletes a subdirectory that is not empty, or moves it up if it lies too deep.
func (l level) removeFull(name string) error {
	if os.Geteuid() != 0 { // modes do not hinder root
		_ = unix.Fchmodat(int(l.dir.Fd()), name, 0o700, 0)
	}
	fd, err := userpath.OpenBelow(int(l.dir.Fd()), name, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	sub := l
	sub.dir = os.NewFile(uintptr(fd), name)
	sub.depth = l.depth + 1
	defer sub.dir.Close()
	if l.depth == 0 {
		sub.born = birth(fd)
	}
	if unix.Fstat(fd, &sub.stat) != nil {
		return unix.EACCES
	}
	hasOtherOwner := sub.stat.Uid != l.stat.Uid
	isTopOfOwner := l.depth == 0 || (l.depth == 1 && hasOtherOwner) // the root, or a user's directory right below it
	switch {
	case hasOtherOwner && birth(fd) < sub.born: // see RemoveTree
		return unix.EACCES
	case l.depth == maxOpenDirs:
		return unix.Renameat(int(l.dir.Fd()), name, int(l.shallow.Fd()), rand.Text())
	case isTopOfOwner:
		sub.shallow = sub.dir
	}
	for {
		before := *l.removed
		firstErr := sub.empty()
		err := unix.Unlinkat(int(l.dir.Fd()), name, unix.AT_REMOVEDIR)
		if err == nil {
			return nil
		}
		needsAnotherPass := sub.shallow == sub.dir && *l.removed != before
		if !needsAnotherPass {
			return cmp.Or(firstErr, err)
		}
	}
}

// empty tries once to remove each entry of the directory, and returns the first error.
func (l level) empty() (firstErr error) {
	_, _ = l.dir.Seek(0, io.SeekStart)
	for {
		names, err := l.dir.Readdirnames(1024)
		for _, name := range names {
			firstErr = cmp.Or(firstErr, l.remove(name))
		}
		if err != nil {
			return firstErr
		}
	}
}
