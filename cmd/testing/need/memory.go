package need

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// MemoryDir is os.TempDir, but in memory if there is room. A disk that tests share can stall for
// seconds, and so stop a whole cluster. That only delays the tests that need no real time, so those
// stay in the temporary directory.
func MemoryDir() string {
	if !HasRealTime() {
		return os.TempDir()
	}
	const memory, room, noExec = "/dev/shm", 4 << 30, 8 // ST_NOEXEC
	var stat unix.Statfs_t
	if !strings.HasPrefix(os.TempDir(), memory) && unix.Statfs(memory, &stat) == nil && stat.Flags&noExec == 0 && stat.Bavail*uint64(stat.Bsize) >= room {
		return memory
	}
	return os.TempDir()
}
