package cgroupfs

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
)

// Remove kills all processes of the group, and removes it. It first waits for keepers that are
// starting a guest in the group. It names the survivors of proc.KillTimeout. g may be nil.
func (g *Group) Remove() (left string) {
	if g == nil {
		return ""
	}
	g.awaitVisits()
	return RemoveAll(g.Dirs(), proc.KillTimeout)
}

// RemoveStale removes the parent of the groups of an agent, unless that agent or one of its keepers
// holds it. Any process in it has lost its keeper, and is killed.
func RemoveStale(parent string) {
	if fd, locked := TryLock(parent, unix.LOCK_EX); locked {
		defer unix.Close(fd)
		RemoveAll([]string{parent}, time.Second)
	}
}

// RemoveAll kills all processes in the directories of a group, and removes the directories. It
// names the processes that are left after the timeout.
func RemoveAll(dirs []string, timeout time.Duration) (left string) {
	began := time.Now()
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		dirs = slices.DeleteFunc(dirs, removeEmpty)
		if len(dirs) == 0 {
			return ""
		}
		left = Kill(dirs[0])
		if time.Since(began) >= timeout {
			return left
		}
		time.Sleep(pause)
	}
}

// removeEmpty removes a group and its subgroups. It returns false only if the group is still busy.
func removeEmpty(dir string) bool {
	if err := unix.Rmdir(dir); !errors.Is(err, unix.EBUSY) {
		return true // a repetition would not help
	}
	for _, below := range Subgroups(dir) {
		removeEmpty(below)
	}
	return !errors.Is(unix.Rmdir(dir), unix.EBUSY)
}

// Kill kills the processes in and below a directory, and names them.
func Kill(dir string) string {
	_ = Write(dir, "pids.max", "0")    // or a fork bomb would replace each victim
	_ = Write(dir, "cgroup.kill", "1") // cgroup 2 since Linux 5.14
	var found []proc.Entry
	for queue := []string{dir}; len(queue) > 0; {
		group := queue[0]
		members, _ := os.ReadFile(filepath.Join(group, "cgroup.procs"))
		for member := range strings.FieldsSeq(string(members)) {
			if pid, _ := strconv.Atoi(member); pid > 0 && pid != os.Getpid() { // a process of another namespace is listed as 0
				found = append(found, proc.Entry{PID: pid})
			}
		}
		queue = append(queue[1:], Subgroups(group)...)
	}
	return proc.KillEach(found, func(e proc.Entry) error { return unix.Kill(e.PID, unix.SIGKILL) })
}

// Subgroups returns the directories of the groups directly below one.
func Subgroups(dir string) (below []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			below = append(below, filepath.Join(dir, e.Name()))
		}
	}
	return below
}

// TryLock takes a flock on a directory, and does not wait.
func TryLock(dir string, how int) (fd int, locked bool) {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, false
	}
	if unix.Flock(fd, how|unix.LOCK_NB) != nil {
		_ = unix.Close(fd)
		return 0, false
	}
	return fd, true
}
