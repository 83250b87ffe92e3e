package keeper

import (
	"path/filepath"
	"strings"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/internal/sys/proc"
)

// Usage returns what a running program uses; the zero value if that is unknown.
func (p *Program) Usage() Usage { return usageOf(p.group, int(p.keeper.Load())) }

// usageOf returns the usage of a control group. If g is nil, it sums the processes below a keeper.
func usageOf(g *Group, keeper int) Usage {
	if g != nil {
		used, _ := g.MemoryUsage()
		return Usage{Memory: used, CPU: g.CPUTime()}
	}
	if keeper == 0 {
		return Usage{}
	}
	const withChildren = true
	var sum Usage
	for queue := proc.ChildrenOf(keeper); len(queue) > 0; {
		pid := queue[0].PID
		sum.Memory += proc.MemoryOf(pid)
		sum.CPU += proc.ProcessorTime(pid, withChildren)
		queue = append(queue[1:], proc.ChildrenOf(pid)...)
	}
	return sum
}

// MemoryLimit returns how many bytes the control groups of this process allow, if they set a limit.
func MemoryLimit() (bytes uint64, limited bool) { return leastLimit(memoryGroup()) }

// MemoryIsShort reports whether less than a twentieth of the memory is left, on the machine or in a
// control group of this process.
func MemoryIsShort() bool {
	totalKiB, _ := readCounter("/proc/meminfo", "MemTotal:")
	availableKiB, known := readCounter("/proc/meminfo", "MemAvailable:")
	if known && availableKiB < totalKiB/20 {
		return true
	}
	for dir := memoryGroup(); strings.HasPrefix(dir, cgroups); dir = filepath.Dir(dir) {
		unifiedLimit := cgroupfs.ReadNumber(dir, "memory.max")
		limit := max(unifiedLimit, cgroupfs.ReadNumber(dir, "memory.limit_in_bytes")) // cgroup 1; a missing file reads as 0
		isLimited := limit > 0 && limit>>10 < totalKiB
		if !isLimited {
			continue
		}
		group := Group{Unified: unifiedLimit > 0, Memory: dir}
		if used, _ := group.MemoryUsage(); used > limit-limit/20 {
			return true
		}
	}
	return false
}
