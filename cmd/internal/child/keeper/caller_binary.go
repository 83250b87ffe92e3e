package keeper

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"

	"golang.org/x/sys/unix"
)

// executables returns the programs that can be a keeper: first the small keeper, then this binary.
func executables() []string {
	var all []string
	if path := smallKeeper(); path != "" {
		all = append(all, path)
	}
	const self = "/proc/self/exe" // also after the binary's file was replaced
	if _, err := os.Stat(self); err == nil {
		return append(all, self)
	}
	path, err := os.Executable()
	if err != nil { // there is no /proc
		path, _ = exec.LookPath(os.Args[0])
	}
	return append(all, path)
}

// smallKeeper copies the embedded build of cmd/keeper to a file in memory, and returns its path.
// The path is empty if that fails. Some machines refuse to run a program from memory.
var smallKeeper = sync.OnceValue(func() string {
	program, err := embedded.ReadFile("binary/rank-keeper")
	if err != nil {
		return ""
	}
	file, err := FileInMemory("rank-keeper", program)
	if err != nil {
		return ""
	}
	defer file.Close()
	// The descriptor stays open for good. It must not collide with those that a keeper inherits.
	const lowestFD = 100
	high, err := unix.FcntlInt(file.Fd(), unix.F_DUPFD_CLOEXEC, lowestFD)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("/proc/self/fd/%d", high)
})

// FileInMemory returns a file without a path, which needs no disk.
func FileInMemory(name string, content []byte) (*os.File, error) {
	fd, err := memoryFile(name)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), name)
	if _, err := file.Write(content); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
