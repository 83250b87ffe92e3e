package keeper

import (
	"bufio"
	"fmt"
	"os"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"
)

// gcPercent keeps the heap of a keeper below 1 MB.
const gcPercent = 20

// forgetStartup returns the memory that only starting the process needed: free heap, and the pages
// of the binary, which the kernel maps again when they are used.
func forgetStartup() {
	debug.SetGCPercent(gcPercent)
	debug.FreeOSMemory()
	maps, err := os.Open("/proc/self/smaps")
	if err != nil {
		return
	}
	defer maps.Close()
	// Each mapping has a line "FROM-TO PERMISSIONS … PATH", and then lines with its counters.
	type mapping struct{ start, length uintptr }
	var unchanged []mapping
	var from, to uintptr // 0 unless the present mapping is a read-only file
	for lines := bufio.NewScanner(maps); lines.Scan(); {
		line := lines.Text()
		if area, rest, _ := strings.Cut(line, " "); strings.Contains(area, "-") {
			from, to = 0, 0
			isReadOnlyFile := strings.HasPrefix(rest, "r-") && strings.Contains(rest, "/")
			if isReadOnlyFile {
				_, _ = fmt.Sscanf(area, "%x-%x", &from, &to)
			}
		}
		// Pages that were changed, as by a dynamic linker, cannot be read again.
		if from != 0 && strings.HasPrefix(line, "Anonymous:") && strings.Fields(line)[1] == "0" {
			unchanged = append(unchanged, mapping{start: from, length: to - from})
		}
	}
	for _, m := range unchanged {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, m.start, m.length, unix.MADV_DONTNEED)
	}
}
