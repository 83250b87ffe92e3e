package keeper

import (
	"path/filepath"
	"strings"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/internal/sys/proc"
)

// Usage returns what a running program uses; the zero value if that is unknown.
func (p *Program) Usage() Usage { return usageOf(p.group, int(p.keeper.Load())) }

// usageOf reads a group or, if that is nil, the processes below a keeper.
func usageOf(g *Group, keeper int) Usage {
	if g != nil {
		used, _ := g.MemoryUsage()
		return Usage{Memory: used, CPU: g.CPUTime()}
	}
	var sum Usage
	if keeper != 0 {
		for all := proc.ChildrenOf(keeper); len(all) > 0; all = append(all[1:], proc.ChildrenOf(all[0].PID)...) {
			sum.Memory, sum.CPU = sum.Memory+proc.MemoryOf(all[0].PID), sum.CPU+proc.ProcessorTime(all[0].PID, true)
		}
	}
	return sum
}

// MemoryLimit returns how many bytes the control groups of this process allow, if they set a limit.
func MemoryLimit() (bytes uint64, limited bool) { return leastLimit(memoryGroup()) }

// MemoryIsShort reports whether less than a twentieth of the memory is left, on the machine or in a
// control group of this process.
func MemoryIsShort() bool {
	total, _ := readCounter("/proc/meminfo", "MemTotal:")
	if available, known := readCounter("/proc/meminfo", "MemAvailable:"); known && available < total/20 {
		return true
	}
	for dir := memoryGroup(); strings.HasPrefix(dir, cgroups); dir = filepath.Dir(dir) {
		unified := cgroupfs.ReadNumber(dir, "memory.max")
		if limit := max(unified, cgroupfs.ReadNumber(dir, "memory.limit_in_bytes")); limit > 0 && limit>>10 < total {
			if used, _ := (&Group{Unified: unified > 0, Memory: dir}).MemoryUsage(); used > limit-limit/20 {
				return true
			}
		}
	}
	return false
}
