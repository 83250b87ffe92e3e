package keeper

import (
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// ownDescendants returns the processes below this one. Where the kernel lists children, it does not
// read the table, which all keepers of a machine would do at the same time. It may miss a process
// while others end.
func ownDescendants() []entry { return descendantsOfChildren(func(int) bool { return true }) }

// descendantsOfChildren is ownDescendants for some children, and the processes below them.
func descendantsOfChildren(selects func(child int) bool) []entry {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		omitted := map[int]bool{}
		return slices.DeleteFunc(descendants(os.Getpid())[0], func(e entry) bool {
			omitted[e.pid] = omitted[e.parent] || e.parent == os.Getpid() && !selects(e.pid)
			return omitted[e.pid]
		})
	}
	all := slices.DeleteFunc(childrenOf(os.Getpid()), func(e entry) bool { return !selects(e.pid) })
	for next := 0; next < len(all); next++ {
		all = append(all, childrenOf(all[next].pid)...)
	}
	return slices.DeleteFunc(all, func(e entry) bool { return e.zombie })
}

// killDescendants kills every process below this one, and names those that still run.
func killDescendants() string {
	return killEach(ownDescendants(), func(e entry) error { return unix.Kill(e.pid, unix.SIGKILL) })
}

// isKilled reports whether a process was sent SIGKILL. The signal stays pending until it is reaped.
func isKilled(pid int) bool { return isPending(pid, unix.SIGKILL) }

// isPending reports whether a process has yet to receive a signal that was sent to it. A fatal one
// stays pending while the process dies.
func isPending(pid int, s unix.Signal) bool {
	pending, _ := strconv.ParseUint(statusOf(pid).field("ShdPnd"), 16, 64)
	return pending&(1<<(s-1)) != 0
}
