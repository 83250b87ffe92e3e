package main

import (
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/bench/local"
)

// cpuOfHosts returns the processor time that some agents and their present keepers have used,
// without that of programs. Only Linux tells it.
func cpuOfHosts(agents []*local.Process) (sum time.Duration) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		parent := local.Parent(pid)
		isOrKeeps := func(agent *local.Process) bool { return agent.PID() == pid || agent.PID() == parent }
		if slices.ContainsFunc(agents, isOrKeeps) {
			sum += cpuOf(pid)
		}
	}
	return sum
}

// cpuOf reads the clock that clock_getcpuclockid(3) would return. /proc counts in ticks, which are
// too coarse for many small processes.
func cpuOf(pid int) time.Duration {
	const schedulerClock = 2
	var used unix.Timespec
	if unix.ClockGettime(^int32(pid)<<3|schedulerClock, &used) != nil {
		return 0
	}
	return time.Duration(used.Nano())
}
