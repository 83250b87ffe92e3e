package cgroupfs

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// Control files are the kernel's small files in a control group or in /proc. A run needs thirty,
// and an open costs several times as much as a read. So a keeper calls KeepDir for the directories
// that its next run will use too, and their files stay open. An agent keeps no directory.

// keptDirs has the open control files of each directory that is kept.
var keptDirs = struct {
	sync.Mutex
	files map[string]map[controlFileKey]openedFile
}{files: map[string]map[controlFileKey]openedFile{}}

type controlFileKey struct {
	name  string
	flags int
}

// openedFile is the cached result of an open. err is ENOENT if the kernel lacks the file.
type openedFile struct {
	fd  int
	err error
}

// Write writes to a control file.
func Write(dir, file, text string) error {
	return withControl(dir, file, unix.O_WRONLY, func(fd int) error {
		_, err := unix.Pwrite(fd, []byte(text), 0)
		return err
	})
}

// Read returns the first 4 KiB of a control file; empty if it cannot be read.
func Read(dir, file string) (text string) {
	_ = withControl(dir, file, unix.O_RDONLY, func(fd int) error {
		var buffer [4 << 10]byte
		n, err := unix.Pread(fd, buffer[:], 0) // from offset 0 the kernel generates the text again
		text = string(buffer[:max(n, 0)])      // n is -1 after an error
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

// ReadNumber returns the number in a control file, or 0 if the file is missing or has other text.
func ReadNumber(dir, file string) uint64 {
	n, _ := strconv.ParseUint(strings.TrimSpace(Read(dir, file)), 10, 64)
	return n
}

// SumOf parses lines of the form "NAME NUMBER", and adds up the numbers with the given names.
func SumOf(text string, names ...string) (sum uint64) {
	for line := range strings.Lines(text) {
		if name, value, _ := strings.Cut(line, " "); slices.Contains(names, name) {
			n, _ := strconv.ParseUint(strings.TrimSpace(value), 10, 64)
			sum += n
		}
	}
	return sum
}

// KeepDir keeps the control files of a directory open from now on.
func KeepDir(dir string) {
	keptDirs.Lock()
	defer keptDirs.Unlock()
	if keptDirs.files[dir] == nil {
		keptDirs.files[dir] = map[controlFileKey]openedFile{}
	}
}

// RenameKeptDir notes that the agent has renamed a kept directory.
func RenameKeptDir(from, to string) {
	keptDirs.Lock()
	defer keptDirs.Unlock()
	files := keptDirs.files[from]
	delete(keptDirs.files, from)
	keptDirs.files[to] = files
}

// ReleaseDir closes the files of a kept directory.
func ReleaseDir(dir string) {
	keptDirs.Lock()
	defer keptDirs.Unlock()
	for _, file := range keptDirs.files[dir] {
		if file.err == nil {
			_ = unix.Close(file.fd)
		}
	}
	delete(keptDirs.files, dir)
}
