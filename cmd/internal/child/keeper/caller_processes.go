package keeper

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Processes returns the ids of the processes that came of each program, parents before their
// children. It reads the process table of the machine once, which is expensive.
func Processes(programs []*Program) [][]int {
	keepers := make([]int, len(programs))
	for i, p := range programs {
		keepers[i] = int(p.keeper.Load())
	}
	all := make([][]int, len(programs))
	for i, below := range descendants(keepers...) {
		for _, e := range below {
			all[i] = append(all[i], e.pid)
		}
	}
	return all
}

// ReapInherited reaps the children that this process had before an exec, each when it ends. Call it
// before the process starts any other.
func ReapInherited() {
	for _, e := range table() {
		if e.parent != os.Getpid() {
			continue
		}
		if child, err := os.FindProcess(e.pid); err == nil {
			go func() { _, _ = child.Wait() }()
		}
	}
}

// Survivors returns those of some processes that were sent SIGKILL and have not ended.
func Survivors(pids []int) []int {
	return slices.DeleteFunc(slices.Clone(pids), func(pid int) bool {
		e, ok := readEntry(strconv.Itoa(pid))
		return !ok || e.zombie || !isDying(e)
	})
}

// isDying also knows a process that an earlier signal or an exit has doomed, so that the kernel has
// dropped the SIGKILL. A main thread may end before the others in a healthy process.
func isDying(e entry) bool {
	status := statusOf(e.pid)
	shared, _ := strconv.ParseUint(status.field("ShdPnd"), 16, 64)
	own, _ := strconv.ParseUint(status.field("SigPnd"), 16, 64)
	return (shared|own)&(1<<(unix.SIGKILL-1)) != 0 || e.exiting && (shared != 0 || !strings.HasPrefix(status.field("State"), "Z"))
}

// LeftProcesses returns the ids in Left. Keepers of all releases write that text with killEach.
func (s Status) LeftProcesses() (pids []int) {
	for part := range strings.SplitSeq(s.Left, ", ") {
		var pid int
		if _, err := fmt.Sscanf(part, "process %d:", &pid); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
