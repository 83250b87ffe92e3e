package keeper

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

const maxOwnerBytes = 1 << 20

// removedSuffix is the text that /proc appends to the path of an open file that was unlinked.
const removedSuffix = " (deleted)"

// Kept reports whether the keeper still runs, and so locks its FIFO. It returns false if p was
// adopted from a copy of the keeper's directory.
func (p *Program) Kept() bool { return isLocked(p.news) }

// Found is a keeper for which the caller of Find has no Program.
type Found struct {
	Pid int
	// Claim is its Spec.Claim; empty for a keeper of an older release.
	Claim string
	// Dir is its Spec.Dir, if this process can reach that directory. RemovedDir is set instead if the
	// directory was removed.
	Dir, RemovedDir string

	news fs.FileInfo // the FIFO to which the keeper writes its statuses
	link string      // the keeper's descriptor of that FIFO, as a path in /proc
}

// Find returns the keepers of this user that have a program and a Spec.Dir. It omits the keepers of
// the programs in except. It reads the process table of the machine, which is expensive.
func Find(except []*Program) (all []Found) {
	var known []fs.FileInfo
	for _, p := range except {
		if news, err := p.news.Stat(); err == nil {
			known = append(known, news)
		}
	}
	for _, pid := range ownKeepers() {
		found, ok := inspect(pid)
		isSame := func(news fs.FileInfo) bool { return os.SameFile(news, found.news) }
		if ok && !slices.ContainsFunc(known, isSame) {
			all = append(all, found)
		}
	}
	return all
}

// WrittenFiles returns the files that the keepers of this user have open for writing.
func WrittenFiles() (all []fs.FileInfo) {
	for _, pid := range ownKeepers() {
		for link := range openFiles(pid) {
			if info, err := statWritten(link); err == nil {
				all = append(all, info)
			}
		}
	}
	return all
}

// statWritten follows a link in a keeper's /proc/PID/fd, but only if the file is open for writing,
// as the mode of the link shows. A file that the keeper only reads may belong to a user, and may be
// on a dead mount.
func statWritten(link string) (fs.FileInfo, error) {
	if info, err := os.Lstat(link); err != nil || info.Mode()&0o200 == 0 {
		return nil, fs.ErrNotExist
	}
	return os.Stat(link)
}

func ownKeepers() (pids []int) {
	processes, _ := os.ReadDir("/proc")
	for _, process := range processes {
		if pid, err := strconv.Atoi(process.Name()); err == nil && isOwnKeeper(pid) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// isOwnKeeper reports whether a process is a keeper of this user. It also compares the real user,
// since anyone can start a set-user-ID program under any name.
func isOwnKeeper(pid int) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return bytes.HasPrefix(status, []byte("Name:\trank-keeper\n")) &&
		bytes.Contains(status, fmt.Appendf(nil, "\nUid:\t%d\t%d\t", os.Getuid(), os.Geteuid()))
}

// inspect reads the open files of a keeper. ok is false if it has no program, or no directory.
func inspect(pid int) (f Found, ok bool) {
	f.Pid = pid
	for link, target := range openFiles(pid) {
		path, removed := strings.CutSuffix(target, removedSuffix)
		info, err := statWritten(link)
		isOwnFile := err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
		if !isOwnFile {
			continue
		}
		switch {
		case path == "/memfd:"+ownerFileName && info.Mode().IsRegular():
			f.Claim = readOwner(link)
		case filepath.Base(path) == newsFile && info.Mode().Type() == fs.ModeNamedPipe:
			f.link, f.news = link, info
			if removed {
				f.RemovedDir = filepath.Dir(path)
			} else if here, err := os.Stat(path); err == nil && os.SameFile(here, info) { // containers have equal paths
				f.Dir = filepath.Dir(path)
			}
		}
	}
	return f, f.news != nil
}

// openFiles returns the paths of the files that a process has open, by their links in /proc.
func openFiles(pid int) map[string]string {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	files := map[string]string{}
	links, _ := os.ReadDir(dir)
	for _, link := range links {
		if target, err := os.Readlink(dir + link.Name()); err == nil {
			files[dir+link.Name()] = target
		}
	}
	return files
}

// readOwner returns the Spec.Claim behind a link in /proc/PID/fd; empty after an error.
func readOwner(link string) string {
	file, err := os.OpenFile(link, os.O_RDONLY|unix.O_NONBLOCK, 0) // the descriptor may have been reused for a FIFO
	if err != nil {
		return ""
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	owner, _ := io.ReadAll(io.LimitReader(file, maxOwnerBytes))
	return string(owner)
}

// Running reports whether the keeper's program, or any descendant of that program, still runs.
func (f Found) Running() bool {
	news, err := statWritten(f.link)
	return err == nil && os.SameFile(news, f.news)
}

// HasAgent reports whether the keeper has its FIFO for orders open, and so has an agent.
func (f Found) HasAgent() bool {
	for _, target := range openFiles(f.Pid) {
		if filepath.Base(strings.TrimSuffix(target, removedSuffix)) == controlFile {
			return true
		}
	}
	return false
}

// Dismiss makes a keeper with a Claim stop its program, with Spec.StopSignal and Spec.Grace. A
// program that was asked to end already is not asked again.
func (f Found) Dismiss() {
	if f.Claim != "" && f.Running() {
		_ = unix.Kill(f.Pid, dismissSignal)
		_ = unix.Kill(f.Pid, unix.SIGCONT) // a suspended keeper would not handle the signal
	}
}
