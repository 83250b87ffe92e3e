package hardware

import "golang.org/x/sys/unix"

// machineMemory returns the bytes of memory of this machine; 0 if they are unknown.
func machineMemory() uint64 {
	bytes, _ := unix.SysctlUint64("hw.memsize")
	return bytes
}
