package keeper

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// entry is one process of the machine's process table.
type entry struct {
	pid, parent, session int
	born                 uint64 // the inode of its directory, which a later process with the same id does not have
	exiting              bool   // its main thread is ending, or has ended
	zombie               bool   // all its threads have ended
}

// table reads /proc. It is expensive, so that only the end of a program needs it.
func table() []entry {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	var all []entry
	for _, name := range names {
		if e, ok := readEntry(name); ok {
			all = append(all, e)
		}
	}
	return all
}

// sharedTable serves all callers that wait with one reading. On a machine that is too busy to stop
// its ranks in time, the agent would else read the table for each of them.
type sharedTable struct {
	readings atomic.Uint64 // that have begun
	mu       sync.Mutex
	last     []entry
}

var processTable sharedTable

// get returns a reading that has begun after the call. The caller must not change it.
func (t *sharedTable) get(read func() []entry) []entry {
	before := t.readings.Load()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.readings.CompareAndSwap(before, before+1) {
		t.last = read()
	}
	return t.last
}

// readEntry reads the process with a name in /proc. It avoids stat, which may hang: see ProcReader.
func readEntry(name string) (e entry, ok bool) {
	pid, err := strconv.Atoi(name)
	if err != nil {
		return e, false
	}
	var dir unix.Stat_t
	if unix.Stat("/proc/"+name, &dir) != nil {
		return e, false
	}
	status := statusOf(pid)
	state := status.field("State") // of the main thread, which other threads may outlive
	if state == "" {
		return e, false
	}
	parent, _ := strconv.Atoi(status.field("PPid"))
	threads, _ := strconv.Atoi(status.field("Threads"))
	session, _ := unix.Getsid(pid)
	ended := state[0] == 'Z' || state[0] == 'X'
	return entry{
		pid: pid, parent: parent, session: session, born: dir.Ino, zombie: ended && threads <= 1,
		exiting: ended || status.field("VmSize") == "", // a thread gives up its memory before its files
	}, true
}

// procStatus is the text of /proc/PID/status; empty if the process has gone.
type procStatus string

func statusOf(pid int) procStatus {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return procStatus(text)
}

// field returns the value of any line but the first. The kernel escapes newlines in the name.
func (s procStatus) field(name string) string {
	_, rest, _ := strings.Cut(string(s), "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}

// childrenOf returns the children of all threads of a process.
func childrenOf(pid int) (children []entry) {
	dir := fmt.Sprintf("/proc/%d/task/", pid)
	threads, _ := os.ReadDir(dir)
	for _, thread := range threads {
		names, _ := os.ReadFile(dir + thread.Name() + "/children")
		for name := range strings.FieldsSeq(string(names)) {
			if e, ok := readEntry(name); ok && e.parent == pid {
				children = append(children, e)
			}
		}
	}
	return children
}

// descendants returns the processes below each of some others, parents before their children.
func descendants(of ...int) [][]entry {
	children := map[int][]entry{}
	for _, e := range processTable.get(table) {
		children[e.parent] = append(children[e.parent], e)
	}
	delete(children, 0) // of the kernel; a keeper that has not reported yet has none
	all := make([][]entry, len(of))
	for i, pid := range of {
		all[i] = slices.Clone(children[pid])
		for next := 0; next < len(all[i]); next++ {
			all[i] = append(all[i], children[all[i][next].pid]...)
		}
		all[i] = slices.DeleteFunc(all[i], func(e entry) bool { return e.zombie })
	}
	return all
}

// killEach calls kill for some processes, and describes them for Status.Left.
func killEach(all []entry, kill func(entry) error) string {
	const named = 16 // a fork bomb has thousands
	var left []string
	for i, e := range all {
		if err := kill(e); i >= named {
			continue
		} else if err != nil {
			left = append(left, fmt.Sprintf("process %d: %v", e.pid, err))
		} else {
			left = append(left, fmt.Sprintf("process %d: was killed and has not ended", e.pid))
		}
	}
	if len(all) > named {
		left = append(left, fmt.Sprintf("and %d more", len(all)-named))
	}
	return strings.Join(left, ", ")
}
