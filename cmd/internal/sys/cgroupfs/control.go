package keeper

import (
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// Control files are the small files of the kernel, such as those of a group. A run needs thirty,
// and to open one costs several times as much as to read it. So a keeper keeps them open in the
// directories that its next run will use too, see keeper_slot.go. In a caller no directory is kept.

// keptDirs has the open control files of each directory that is kept.
var keptDirs = struct {
	sync.Mutex
	files map[string]map[controlFileKey]openedFile
}{files: map[string]map[controlFileKey]openedFile{}}

type controlFileKey struct {
	name  string
	flags int
}

// openedFile has an error if the kernel lacks the file.
type openedFile struct {
	fd  int
	err error
}

// writeControl writes to a control file.
func writeControl(dir, file, text string) error {
	return withControl(dir, file, unix.O_WRONLY, func(fd int) error {
		_, err := unix.Pwrite(fd, []byte(text), 0)
		return err
	})
}

// readControl returns the first 4 KiB of a control file; empty if it cannot be read.
func readControl(dir, file string) (text string) {
	_ = withControl(dir, file, unix.O_RDONLY, func(fd int) error {
		var buffer [4 << 10]byte
		n, err := unix.Pread(fd, buffer[:], 0) // from offset 0 the kernel generates the text again
		text = string(buffer[:max(n, 0)])
		return err
	})
	return text
}

// withControl calls use with a descriptor of a control file.
func withControl(dir, file string, flags int, use func(fd int) error) error {
	open := func() (int, error) { return unix.Open(filepath.Join(dir, file), flags|unix.O_CLOEXEC, 0) }
	keptDirs.Lock()
	kept := keptDirs.files[dir]
	if kept == nil {
		keptDirs.Unlock()
		fd, err := open()
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		return use(fd)
	}
	defer keptDirs.Unlock()
	key := controlFileKey{file, flags}
	opened, isKnown := kept[key]
	if !isKnown {
		opened.fd, opened.err = open()
	}
	if opened.err == nil || opened.err == unix.ENOENT { // after other errors it tries again
		kept[key] = opened
	}
	if opened.err != nil {
		return opened.err
	}
	return use(opened.fd)
}
