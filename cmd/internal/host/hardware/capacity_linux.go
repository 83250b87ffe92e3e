package hardware

import (
	"fmt"
	"os"
)

// machineMemory returns the bytes of memory of this machine; 0 if they are unknown. Unlike
// sysinfo(2), the file shows the share of a container under lxcfs.
func machineMemory() uint64 {
	text, _ := os.ReadFile("/proc/meminfo")
	var kib uint64
	_, _ = fmt.Sscanf(string(text), "MemTotal: %d kB", &kib)
	return kib << 10
}
