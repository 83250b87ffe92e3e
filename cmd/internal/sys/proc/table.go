package proc

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Entry is one process of the machine's process table.
type Entry struct {
	PID, Parent, Session int
	Born                 uint64 // the inode of its directory, which a later process with the same id does not have
	Exiting              bool   // its main thread is ending, or has ended
	Stopped              bool   // by a signal
	Zombie               bool   // all its threads have ended
}

// Table returns all processes in /proc. It is expensive.
func Table() []Entry {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	var all []Entry
	for _, name := range names {
		if e, ok := ReadEntry(name); ok {
			all = append(all, e)
		}
	}
	return all
}

// sharedTable lets concurrent callers share one reading of the table. Otherwise, on a machine that
// is too busy to stop its ranks in time, the agent would read the table once for each rank.
type sharedTable struct {
	readings atomic.Uint64 // the number of readings that have begun
	mu       sync.Mutex
	last     []Entry
}

var processTable sharedTable

// get returns a reading that has begun after the call. The caller must not change it.
func (t *sharedTable) get(read func() []Entry) []Entry {
	before := t.readings.Load()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.readings.CompareAndSwap(before, before+1) { // fails if another caller has read the table meanwhile
		t.last = read()
	}
	return t.last
}

// ReadEntry reads the process in /proc/name. It avoids /proc/PID/stat, which may hang: see Reader.
func ReadEntry(name string) (e Entry, ok bool) {
	pid, err := strconv.Atoi(name)
	if err != nil {
		return e, false
	}
	var dir unix.Stat_t
	if unix.Stat("/proc/"+name, &dir) != nil {
		return e, false
	}
	status := StatusOf(pid)
	state := status.Field("State") // of the main thread, which other threads may outlive
	if state == "" {
		return e, false
	}
	parent, _ := strconv.Atoi(status.Field("PPid"))
	threads, _ := strconv.Atoi(status.Field("Threads"))
	session, _ := unix.Getsid(pid)
	ended := state[0] == 'Z' || state[0] == 'X'
	return Entry{
		PID: pid, Parent: parent, Session: session, Born: dir.Ino, Zombie: ended && threads <= 1,
		Stopped: state[0] == 'T',
		Exiting: ended || status.Field("VmSize") == "", // a thread gives up its memory before its files
	}, true
}

// Status is the text of /proc/PID/status; empty if the process has gone.
type Status string

// StatusOf reads the status of a process, which answers even if the process hangs.
func StatusOf(pid int) Status {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return Status(text)
}

// Field returns the value of any line but the first, which has the name of the process. That name
// cannot forge a field, since the kernel escapes its newlines.
func (s Status) Field(name string) string {
	_, rest, _ := strings.Cut(string(s), "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}
