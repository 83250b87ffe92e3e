package proc

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// MemoryOf returns the anonymous and shared memory of a process in bytes. Shared pages count in
// full.
func MemoryOf(pid int) (used uint64) {
	status := StatusOf(pid)
	for _, name := range []string{"RssAnon", "RssShmem"} {
		// The limit of 48 bits keeps the shift from overflowing.
		kib, _ := strconv.ParseUint(strings.TrimSuffix(status.Field(name), " kB"), 10, 48)
		used += kib << 10
	}
	return used
}

// statReader has a short timeout, since one loop samples all programs.
var statReader = Reader{Patience: 100 * time.Millisecond}

// ProcessorTime returns the time that a process has used, optionally with the children that it has
// waited for. It returns 0 if the process does not answer.
func ProcessorTime(pid int, withChildren bool) (used time.Duration) {
	stat, _ := Read(&statReader, pid, func() []byte {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		return text
	})
	// These are indexes of the fields after the name, which may contain any character: see proc(5).
	const utime, stime, cstime = 11, 12, 14
	const tick = 10 * time.Millisecond
	last := stime
	if withChildren {
		last = cstime
	}
	afterName := stat[bytes.LastIndexByte(stat, ')')+1:]
	for i, field := range bytes.Fields(afterName) {
		if utime <= i && i <= last {
			ticks, _ := strconv.ParseInt(string(field), 10, 64)
			used += time.Duration(ticks) * tick
		}
	}
	return used
}
