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
	var from, to uintptr
	var unchanged [][2]uintptr
	for lines := bufio.NewScanner(maps); lines.Scan(); {
		line := lines.Text()
		if area, rest, _ := strings.Cut(line, " "); strings.Contains(area, "-") {
			from, to = 0, 0
			if strings.HasPrefix(rest, "r-") && strings.Contains(rest, "/") {
				_, _ = fmt.Sscanf(area, "%x-%x", &from, &to)
			}
		}
		// Pages that were changed, as by a dynamic linker, cannot be read again.
		if from != 0 && strings.HasPrefix(line, "Anonymous:") && strings.Fields(line)[1] == "0" {
			unchanged = append(unchanged, [2]uintptr{from, to - from})
		}
	}
	for _, m := range unchanged {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, m[0], m[1], unix.MADV_DONTNEED)
	}
}
