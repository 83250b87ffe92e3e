package keeper

import (
	"os"

	"muster/cmd/internal/sys/proc"
)

// Processes returns the ids of the processes below the keeper of each program, parents before their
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

// ReapInherited reaps, in the background, the children that this process had before an exec. Call
// it before this process starts a new child.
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
