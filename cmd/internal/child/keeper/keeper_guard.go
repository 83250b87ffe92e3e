package keeper

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/internal/sys/proc"
)

// At a limit the kernel only kills one process, or refuses one fork. The rest of the run would
// hang or go on without that process, so the keeper ends all of it and reports the cause.

const (
	// tooManyProcesses begins the Status.Failure of a run that has reached its bound on processes.
	tooManyProcesses = "too many processes: "
	// guardDelay keeps the setup of the watch away from ranks that start at the same time. The kernel
	// enforces and counts from the beginning.
	guardDelay = 100 * time.Millisecond
	// recheckAfterMs is the longest time between two checks, since some changes wake no poll. Many
	// kernels since 6.11 do not announce a refused fork in cgroup 1, or with pids_localevents. No
	// kernel announces that it has removed the files of a controller.
	recheckAfterMs = 5000
	// reopenAfterMs takes its place while a file is missing.
	reopenAfterMs = 1000
)

// guard watches the group of one program. Its methods do nothing if it is nil. Safe for concurrent
// use.
type guard struct {
	group *Group

	mu          sync.Mutex
	descriptors []int // to close
	// In cgroup 1 a group is also notified when an ancestor runs out of memory, but after its parent.
	// So the group has reached its own limit only if ownOOMs exceeds parentOOMs.
	ownOOMs, parentOOMs oomCounter
	breach              string // the first one
	isOfMemory          bool   // breach is that of the memory limit
	refused             bool   // the kernel has refused a fork, as of the last check
	settled             bool   // later events change nothing
	closed              bool   // another run may have the directories
	wake                int    // an eventfd that ends the watch; 0 while there is none

	delay *time.Timer // begins the watch; nil before the program has started
}

// newGuard must be called before the program starts. It returns nil without a group.
func newGuard(group *Group) *guard {
	if group == nil {
		return nil
	}
	g := &guard{group: group}
	// The shared locks on the parent keep other agents from removing it as stale.
	for _, dir := range group.Dirs() {
		if fd, locked := cgroupfs.TryLock(filepath.Dir(dir), unix.LOCK_SH); locked {
			g.descriptors = append(g.descriptors, fd)
		}
	}
	if !group.Unified && group.MemoryBytes > 0 {
		g.parentOOMs = g.countOOMs(filepath.Dir(group.Memory))
		if g.parentOOMs.fd != 0 {
			g.ownOOMs = g.countOOMs(group.Memory)
		}
	}
	return g
}

// oomCounter counts how often a group of cgroup 1 has run out of memory. The zero value counts
// nothing; oomJudge then notices if the program itself is killed.
type oomCounter struct {
	fd    int
	count uint64
}

// countOOMs subscribes an eventfd to the OOM events of a group of cgroup 1.
func (g *guard) countOOMs(dir string) oomCounter {
	events, err := newEventFD()
	if err != nil {
		return oomCounter{}
	}
	g.descriptors = append(g.descriptors, events)
	control, err := unix.Open(filepath.Join(dir, "memory.oom_control"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return oomCounter{}
	}
	defer unix.Close(control)
	if cgroupfs.Write(dir, "cgroup.event_control", fmt.Sprintf("%d %d", events, control)) != nil {
		return oomCounter{}
	}
	return oomCounter{fd: events}
}

func (c *oomCounter) read() uint64 {
	var more [8]byte
	if c.fd != 0 {
		_, _ = unix.Read(c.fd, more[:])
	}
	c.count += binary.NativeEndian.Uint64(more[:])
	return c.count
}

// memoryBreach returns a Status.Failure if the group has run out of memory at its own limit.
func (g *guard) memoryBreach() string {
	dir := g.group.Memory
	ranOut := false
	switch {
	case g.group.MemoryBytes == 0:
	case g.group.Unified:
		events := cmp.Or(cgroupfs.Read(dir, "memory.events.local"), cgroupfs.Read(dir, "memory.events"))
		ranOut = cgroupfs.SumOf(events, "oom") > 0
	default:
		own := g.ownOOMs.read() // first, so that the parent's count is never the older one
		ranOut = own > g.parentOOMs.read()
	}
	if !ranOut {
		return ""
	}
	limit := mebibytes(g.group.MemoryBytes)
	if g.group.HasDefaultMemory {
		limit += " (your team's default)"
	}
	return fmt.Sprintf("%sthe limit is %s, and the peak was %s; raise --memory", outOfMemory,
		limit, mebibytes(cmp.Or(g.group.KernelPeak(), g.group.MemoryBytes)))
}

func mebibytes(bytes uint64) string { return fmt.Sprintf("%.0f MiB", float64(bytes)/(1<<20)) }

// isNearly reports whether count is within a tenth of limit. Some processes may have ended since
// the limit was reached.
func isNearly(count, limit uint64) bool { return limit > 0 && count >= limit-limit/10 }

// processBreach returns a Status.Failure if the kernel has refused a fork, and this run is the
// reason. Kernels differ in which group counts a refusal, so the numbers of processes decide.
func (g *guard) processBreach() string {
	dir, parent := g.group.Pids, filepath.Dir(g.group.Pids)
	g.refused = hasRefusedFork(dir)
	anyRefusal := g.refused || (g.group.Unified && hasRefusedFork(parent))
	if !anyRefusal {
		return ""
	}
	own, limit := cgroupfs.ReadNumber(dir, "pids.current"), cgroupfs.ReadNumber(dir, "pids.max")
	if g.refused && isNearly(max(own, cgroupfs.ReadNumber(dir, "pids.peak")), limit) {
		return fmt.Sprintf("%sthe limit is %d, with threads; raise --max-processes", tooManyProcesses, limit)
	}
	// Several runs that fork without end reach the bound of the host before their own.
	all, shared := cgroupfs.ReadNumber(parent, "pids.current"), cgroupfs.ReadNumber(parent, "pids.max")
	if isNearly(all, shared) && own*runsBelow(parent) >= all {
		return fmt.Sprintf("%sall ranks of its host may have %d, with threads, and it had more than its share",
			tooManyProcesses, shared)
	}
	return ""
}

func hasRefusedFork(dir string) bool {
	return cgroupfs.SumOf(cgroupfs.Read(dir, "pids.events"), "max") > 0
}

// runsBelow counts the groups that have processes. The empty ones only wait for another run.
func runsBelow(parent string) (runs uint64) {
	for _, dir := range cgroupfs.Subgroups(parent) {
		runs += min(cgroupfs.ReadNumber(dir, "pids.current"), 1)
	}
	return runs
}

// check returns the first breach. The caller holds g.mu.
func (g *guard) check() string {
	if !g.settled {
		g.breach = g.memoryBreach()
		g.isOfMemory = g.breach != ""
		if !g.isOfMemory {
			g.breach = g.processBreach()
		}
		g.settled = g.breach != ""
	}
	return g.breach
}

// hasMemoryBreach reports whether enforce has found a breach of the memory limit. g may be nil.
func (g *guard) hasMemoryBreach() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.isOfMemory
}

// enforce kills the group if it has breached a limit, and returns the Status.Failure for that.
func (g *guard) enforce() string {
	if g == nil {
		return ""
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	breach := g.check()
	if breach != "" && !g.closed {
		cgroupfs.Kill(g.group.Pids)
	}
	return breach
}

// kill kills all processes of the group. The forks that fail meanwhile are no breach.
func (g *guard) kill() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.check()
	g.settled = true
	if !g.closed {
		cgroupfs.Kill(g.group.Pids)
	}
}

// killEverything kills all processes of the program, and names those that still run.
func (k *process) killEverything() string {
	k.guard.kill()
	return proc.KillDescendants()
}

// watch calls enforce after each event of the group and at intervals, until the first breach or
// close.
func (g *guard) watch() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.delay = time.AfterFunc(guardDelay, func() {
		wake, err := newEventFD()
		if err != nil {
			return // enforce is still called when the program ends
		}
		g.mu.Lock()
		g.wake = wake
		g.mu.Unlock()
		for g.awaitEvent(wake) {
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		g.wake = 0
		_ = unix.Close(wake)
	})
}

// awaitEvent enforces the limits, and then waits for a change. It returns false once the guard is
// settled. It reopens the files each time, since they are replaced when a controller is disabled.
func (g *guard) awaitEvent(wake int) bool {
	files := []string{filepath.Join(g.group.Pids, "pids.events")}
	if g.group.Unified {
		parent := filepath.Dir(g.group.Pids)
		files = append(files, filepath.Join(g.group.Memory, "memory.events"), filepath.Join(parent, "pids.events"))
	}
	timeoutMs := recheckAfterMs
	sources := []unix.PollFd{{Fd: int32(wake), Events: unix.POLLIN}}
	for _, file := range files {
		fd, err := unix.Open(file, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			timeoutMs = reopenAfterMs
			continue
		}
		defer unix.Close(fd)
		_, _ = unix.Read(fd, make([]byte, 256)) // poll reports the changes after a read
		sources = append(sources, unix.PollFd{Fd: int32(fd), Events: unix.POLLPRI})
	}
	g.enforce()
	g.mu.Lock()
	settled := g.settled
	if g.ownOOMs.fd != 0 {
		sources = append(sources, unix.PollFd{Fd: int32(g.ownOOMs.fd), Events: unix.POLLIN})
	}
	g.mu.Unlock()
	if !settled {
		_, _ = unix.Poll(sources, timeoutMs)
	}
	return !settled
}

// close kills what is left in the group, and removes it. The last keeper of an agent that has gone
// removes the parent, too. close names the processes that are left.
func (g *guard) close() (left string) {
	if g == nil {
		return ""
	}
	return g.end(g.group.Remove)
}

// leave stops the guard, but leaves the empty group in place for another run.
func (g *guard) leave() { g.end(func() string { return "" }) }

// isUntouched reports whether the kernel has refused no fork, and the guard has killed nothing.
func (g *guard) isUntouched() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.settled && !g.refused
}

// end stops the watch, calls remove, releases the locks, and removes the parent if it is stale.
func (g *guard) end(remove func() (left string)) (left string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.settled, g.closed = true, true
	if g.wake != 0 {
		_, _ = unix.Write(g.wake, binary.NativeEndian.AppendUint64(nil, 1))
	}
	if g.delay != nil {
		g.delay.Stop()
	}
	left = remove()
	for _, fd := range g.descriptors {
		_ = unix.Close(fd)
	}
	for _, dir := range g.group.Dirs() {
		cgroupfs.RemoveStale(filepath.Dir(dir))
	}
	return left
}
