package keeper

import (
	"fmt"
	"strings"
)

// saysOutOfMemory stands in for OutOfMemory, which older keepers lack.
func (s Status) saysOutOfMemory() bool { return strings.HasPrefix(s.Failure, outOfMemory) }

// LeftProcesses returns the ids of the processes that could not be killed. It parses s.Left, which
// has the form "process 7: REASON, process 9: REASON" in all releases.
func (s Status) LeftProcesses() (pids []int) {
	for part := range strings.SplitSeq(s.Left, ", ") {
		var pid int
		if _, err := fmt.Sscanf(part, "process %d:", &pid); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
