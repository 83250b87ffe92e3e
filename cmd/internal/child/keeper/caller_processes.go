package keeper

import (
	"fmt"
	"os"
	"strings"

	"muster/cmd/internal/sys/proc"
)

// Processes returns the ids of the processes that came of each program, parents before their
// children. It reads the process table of the machine once, which is expensive.
func Processes(programs []*Program) [][]int {
	keepers := make([]int, len(programs))
	for i, p := range programs {
		keepers[i] = int(p.keeper.Load())
	}
	all := make([][]int, len(programs))
	for i, below := range proc.Descendants(keepers...) {
		for _, e := range below {
			all[i] = append(all[i], e.PID)
		}
	}
	return all
}

// ReapInherited reaps the children that this process had before an exec, each when it ends. Call it
// before the process starts any other.
func ReapInherited() {
	for _, e := range proc.Table() {
		if e.Parent != os.Getpid() {
			continue
		}
		if child, err := os.FindProcess(e.PID); err == nil {
			go func() { _, _ = child.Wait() }()
		}
	}
}

// LeftProcesses returns the ids in Left. Keepers of all releases write it as proc.KillEach does.
func (s Status) LeftProcesses() (pids []int) {
	for part := range strings.SplitSeq(s.Left, ", ") {
		var pid int
		if _, err := fmt.Sscanf(part, "process %d:", &pid); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
