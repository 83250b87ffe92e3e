package keeper

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Survivors returns those of some processes that were sent SIGKILL and have not ended.
func Survivors(pids []int) []int {
	return slices.DeleteFunc(slices.Clone(pids), func(pid int) bool {
		e, ok := readEntry(strconv.Itoa(pid))
		return !ok || e.zombie || !isKilled(pid)
	})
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
