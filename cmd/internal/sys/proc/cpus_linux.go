package proc

import (
	"runtime"

	"golang.org/x/sys/unix"
)

const thisThread = 0

// OwnCPUs returns the CPU affinity of the calling thread; nil if it cannot be read.
func OwnCPUs() (cpus CPUs) {
	var set unix.CPUSet
	if unix.SchedGetaffinity(thisThread, &set) != nil {
		return nil
	}
	for cpu, count := 0, set.Count(); len(cpus) < count; cpu++ {
		if set.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	return cpus
}

// Lend makes c the affinity of the calling goroutine until it calls restore, so that a child
// inherits c from its first instruction. If c is empty or the kernel refuses it, nothing changes.
func (c CPUs) Lend() (restore func()) {
	if len(c) == 0 {
		return func() {}
	}
	var own, lent unix.CPUSet
	for _, cpu := range c {
		lent.Set(cpu)
	}
	runtime.LockOSThread()
	if unix.SchedGetaffinity(thisThread, &own) != nil || unix.SchedSetaffinity(thisThread, &lent) != nil {
		return runtime.UnlockOSThread
	}
	return func() {
		_ = unix.SchedSetaffinity(thisThread, &own) // own includes the lent CPUs, so it is valid
		runtime.UnlockOSThread()
	}
}
