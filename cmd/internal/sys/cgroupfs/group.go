package keeper

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Group is the control group of a run. The agent creates it and sets its limits. Its parent has all
// runs of that agent. The agent and its keepers hold a shared flock on the parent, so a parent
// without a lock is stale.
type Group struct {
	// Unified is true for cgroup 2, where all the directories are the same.
	Unified bool
	// The directory of each controller. CPU is empty if the run has no such limit.
	Memory, Pids, CPU, CPUAcct string
	// Devices is that of the controller devices of cgroup 1; empty unless the agent fences GPUs.
	Devices string `json:",omitempty"`
	// Home is the group of the keeper in cgroup 2. In cgroup 1 that is the parent's parent.
	Home string `json:",omitempty"`
	// MemoryBytes is its limit; 0 = none.
	MemoryBytes uint64 `json:",omitempty"`
	// Serial tells a keeper that it has had this group under another name. Start sets it.
	Serial uint64 `json:",omitempty"`
	// Settings is the result of ReadSettings after its last run; empty if the group is new.
	Settings string `json:",omitempty"`
}

// ownGroup returns nil if the program has no group, or is a guest in it.
func (s Spec) ownGroup() *Group {
	if s.Guest {
		return nil
	}
	return s.Group
}

// reusableGroup returns nil unless a later run may get the group of the program. A limit on memory
// must not count the remains of another run.
func (s Spec) reusableGroup() *Group {
	g := s.ownGroup()
	if g == nil || g.Unified || g.MemoryBytes > 0 || !s.Reuse || s.Standby != nil {
		return nil
	}
	return g
}

// ReadSettings returns the limits of a group of cgroup 1 as one text, which changes if a program of
// root edits one. The limit with swap cannot fall below that of memory, so it is left out.
func (g *Group) ReadSettings() string {
	text := readControl(g.Pids, "pids.max")
	for _, name := range []string{
		"limit_in_bytes", "soft_limit_in_bytes", "kmem.limit_in_bytes", "kmem.tcp.limit_in_bytes", "swappiness", "oom_control",
	} {
		text += readControl(g.Memory, "memory."+name)
	}
	for _, name := range []string{"cfs_quota_us", "cfs_period_us", "cfs_burst_us", "shares"} {
		text += readControl(cmp.Or(g.CPU, g.CPUAcct), "cpu."+name) // most machines mount the two together
	}
	return text
}

// Dirs returns each directory of the group once, beginning with Pids.
func (g *Group) Dirs() (dirs []string) {
	for _, dir := range []string{g.Pids, g.Memory, g.CPUAcct, g.CPU, g.Devices} {
		if dir != "" && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// readNumber returns 0 unless a file of a group has one number.
func readNumber(dir, file string) uint64 {
	n, _ := strconv.ParseUint(strings.TrimSpace(readControl(dir, file)), 10, 64)
	return n
}

// sumOf adds the numbers in the lines of a text that begin with one of some names.
func sumOf(text string, names ...string) (sum uint64) {
	for line := range strings.Lines(text) {
		if name, value, _ := strings.Cut(line, " "); slices.Contains(names, name) {
			n, _ := strconv.ParseUint(strings.TrimSpace(value), 10, 64)
			sum += n
		}
	}
	return sum
}

// subgroups returns the directories of the groups directly below one.
func subgroups(dir string) (below []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			below = append(below, filepath.Join(dir, e.Name()))
		}
	}
	return below
}

// killGroup kills the processes in and below a directory, and names them.
func killGroup(dir string) string {
	_ = writeControl(dir, "pids.max", "0")    // or a fork bomb would replace each victim
	_ = writeControl(dir, "cgroup.kill", "1") // cgroup 2 since Linux 5.14
	var found []entry
	for dirs := []string{dir}; len(dirs) > 0; dirs = append(dirs[1:], subgroups(dirs[0])...) {
		members, _ := os.ReadFile(filepath.Join(dirs[0], "cgroup.procs"))
		for member := range strings.FieldsSeq(string(members)) {
			if pid, _ := strconv.Atoi(member); pid > 0 && pid != os.Getpid() { // 0 is one of another namespace
				found = append(found, entry{pid: pid})
			}
		}
	}
	return killEach(found, func(e entry) error { return unix.Kill(e.pid, unix.SIGKILL) })
}

// removeEmpty removes a directory with the groups below it, and reports whether it is gone.
func removeEmpty(dir string) bool {
	if err := unix.Rmdir(dir); !errors.Is(err, unix.EBUSY) {
		return true // a repetition would not help
	}
	for _, below := range subgroups(dir) {
		removeEmpty(below)
	}
	return !errors.Is(unix.Rmdir(dir), unix.EBUSY)
}

// removeGroups kills all processes in some directories, and removes those. It names the processes
// that are left after some time.
func removeGroups(dirs []string, timeout time.Duration) (left string) {
	began := time.Now()
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		if dirs = slices.DeleteFunc(dirs, removeEmpty); len(dirs) == 0 {
			return ""
		}
		if left = killGroup(dirs[0]); time.Since(began) >= timeout {
			return left
		}
		time.Sleep(pause)
	}
}

// Remove waits for the keepers that visit the group, kills all its processes, and removes it. It
// names those that are left after killTimeout. g may be nil.
func (g *Group) Remove() (left string) {
	if g == nil {
		return ""
	}
	g.awaitVisits()
	return removeGroups(g.Dirs(), killTimeout)
}

// RemoveStale removes the parent of the groups of an agent, unless that agent or one of its keepers
// holds it. Any process in it has lost its keeper, and is killed.
func RemoveStale(parent string) {
	if fd, locked := tryLock(parent, unix.LOCK_EX); locked {
		defer unix.Close(fd)
		removeGroups([]string{parent}, time.Second)
	}
}

// tryLock takes a flock on a directory, and does not wait.
func tryLock(dir string, how int) (fd int, locked bool) {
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

// memory returns the Usage.Memory of the group, and its page cache.
func (g *Group) memory() (used, cache uint64) {
	stat := readControl(g.Memory, "memory.stat")
	if g.Unified {
		return sumOf(stat, "anon", "shmem"), sumOf(stat, "active_file", "inactive_file")
	}
	return sumOf(stat, "total_rss", "total_shmem"), sumOf(stat, "total_active_file", "total_inactive_file")
}

func (g *Group) cpuTime() time.Duration {
	if g.Unified {
		return time.Duration(sumOf(readControl(g.CPUAcct, "cpu.stat"), "usage_usec")) * time.Microsecond
	}
	return time.Duration(readNumber(g.CPUAcct, "cpuacct.usage"))
}
