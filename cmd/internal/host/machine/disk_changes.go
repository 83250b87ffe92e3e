package machine

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/userpath"
)

// These walks treat whatever they cannot examine as changed: a mount, an unreadable directory, or
// one that lies deeper than maxOpenDirs. They compare the times of inodes, which no program can
// set.

// bytecodeDir has files that Python writes when it imports a module, and can write again.
const bytecodeDir = "__pycache__"

func (*localMachine) HasChanges(dir string, sinceNs int64) bool {
	return changeWalk{sinceNs: sinceNs}.top(dir)
}

func (*localMachine) RemoveUnchanged(dir string, sinceNs int64) {
	changeWalk{sinceNs: sinceNs, removes: true}.top(dir)
}

// changeWalk finds the changed files of a tree. Like RemoveTree, it follows no link.
type changeWalk struct {
	sinceNs int64
	removes bool // it deletes the unchanged files
	depth   int
}

// top reports whether a tree has changes. Users must not be able to change the directories above
// it.
func (w changeWalk) top(path string) bool {
	parent, err := os.OpenFile(filepath.Dir(path), unix.O_DIRECTORY, 0)
	if err != nil {
		return true
	}
	defer parent.Close()
	return w.dir(int(parent.Fd()), filepath.Base(path))
}

// dir reports whether a subdirectory has changes.
func (w changeWalk) dir(parent int, name string) (hasChanges bool) {
	fd, err := userpath.OpenBelow(parent, name, unix.O_DIRECTORY)
	if err != nil {
		return err != unix.ENOENT
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	if w.depth++; err != nil || w.depth > maxOpenDirs {
		return true
	}
	for _, entry := range names {
		hasChanges = w.entry(fd, entry, name == bytecodeDir) || hasChanges
		if hasChanges && !w.removes {
			break
		}
	}
	return hasChanges
}

// entry reports whether an entry of a directory is or has a change.
func (w changeWalk) entry(dir int, name string, isBytecode bool) bool {
	fd, err := userpath.OpenBelow(dir, name, userpath.OnlyPath)
	if err != nil {
		return true
	}
	var stat unix.Stat_t
	err = unix.Fstat(fd, &stat)
	_ = unix.Close(fd)
	isChanged, flags := stat.Ctim.Nano() >= w.sinceNs && !isBytecode, 0
	if stat.Mode&unix.S_IFMT == unix.S_IFDIR {
		isChanged, flags = w.dir(dir, name), unix.AT_REMOVEDIR
	}
	if err == nil && !isChanged && w.removes {
		_ = unix.Unlinkat(dir, name, flags)
	}
	return err != nil || isChanged
}
