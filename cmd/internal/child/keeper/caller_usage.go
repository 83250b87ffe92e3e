package keeper

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Usage returns what a running program uses; the zero value if that is unknown.
func (p *Program) Usage() Usage { return usageOf(p.group, int(p.keeper.Load())) }

// usageOf reads a group or, if that is nil, the processes below a keeper.
func usageOf(g *Group, keeper int) Usage {
	if g != nil {
		used, _ := g.memory()
		return Usage{Memory: used, CPU: g.cpuTime()}
	}
	var sum Usage
	if keeper != 0 {
		for all := childrenOf(keeper); len(all) > 0; all = append(all[1:], childrenOf(all[0].pid)...) {
			sum.Memory, sum.CPU = sum.Memory+memoryOf(all[0].pid), sum.CPU+ProcessorTime(all[0].pid, true)
		}
	}
	return sum
}

// memoryOf returns the Usage.Memory of a process. Pages that processes share count for each.
func memoryOf(pid int) (used uint64) {
	status := statusOf(pid)
	for _, name := range []string{"RssAnon", "RssShmem"} {
		kib, _ := strconv.ParseUint(strings.TrimSuffix(status.field(name), " kB"), 10, 48)
		used += kib << 10
	}
	return used
}

// statReader has a short timeout, since one loop samples all programs.
var statReader = ProcReader{Patience: 100 * time.Millisecond}

// ProcessorTime returns the time that a process has used, optionally with the children that it has
// waited for. It returns 0 if the process does not answer.
func ProcessorTime(pid int, withChildren bool) (used time.Duration) {
	stat, _ := ReadProc(&statReader, pid, func() []byte {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		return text
	})
	// The name in parentheses may hold anything. These count the fields after it, see proc(5).
	const utime, stime, cstime, tick = 11, 12, 14, 10 * time.Millisecond
	for i, field := range bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]) {
		if i >= utime && (i <= stime || withChildren && i <= cstime) {
			ticks, _ := strconv.ParseInt(string(field), 10, 64)
			used += time.Duration(ticks) * tick
		}
	}
	return used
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
		unified := readNumber(dir, "memory.max")
		if limit := max(unified, readNumber(dir, "memory.limit_in_bytes")); limit > 0 && limit>>10 < total {
			if used, _ := (&Group{Unified: unified > 0, Memory: dir}).memory(); used > limit-limit/20 {
				return true
			}
		}
	}
	return false
}

// Processes returns the number of processes and threads in and below a group; 0 if it is unknown.
func (g *Group) Processes() uint32 { return uint32(readNumber(g.Pids, "pids.current")) }
