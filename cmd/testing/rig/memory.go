package rig

import (
	"fmt"
	"os"
	"strings"
)

// MemoryMiB returns a field of /proc/PID/status, such as VmHWM; 0 if the process has ended.
func MemoryMiB(pid int, field string) float64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), field+":")
	var kib float64
	_, _ = fmt.Sscan(rest, &kib)
	return kib / 1024
}

// Backup is what it costs to save a state, and to restore it into three new servers.
type Backup struct {
	SaveSeconds, RestoreSeconds float64
	// ServerMiB is the highest resident memory of a server during the restore, with mapped files.
	ServerMiB float64
}
