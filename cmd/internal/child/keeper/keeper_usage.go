package keeper

import (
	"time"

	"golang.org/x/sys/unix"
)

// addUsage counts a process that was reaped, with the children that it has waited for.
func (k *process) addUsage(r *unix.Rusage) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.used.Memory = max(k.used.Memory, uint64(r.Maxrss)<<10) // Maxrss is in KiB
	k.used.CPU += time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// smallPeak is the peak up to which the page cache is ignored, since memory.stat is slow to read.
const smallPeak = 2 << 20

// finalUsage returns the Status.Usage of a program that has ended, and the KernelPeak of its group.
//
// The kernel records no peak without the page cache, so the lesser of two estimates counts. The
// peak of the largest process includes its mapped files. The peak of the group, less the present
// cache, includes deleted files. A run that has breached its memory limit has used that limit.
func (k *process) finalUsage(hasMemoryBreach bool) (used Usage, peak uint64) {
	k.mu.Lock()
	used = k.used
	k.mu.Unlock()
	g := k.spec.ownGroup()
	if g == nil {
		return used, 0
	}
	used.CPU = max(used.CPU, g.CPUTime())
	if hasMemoryBreach {
		used.Memory = g.MemoryBytes
		return used, 0
	}
	peak = g.KernelPeak()
	if peak > 0 {
		var cache uint64
		if peak > smallPeak {
			_, cache = g.MemoryUsage()
		}
		used.Memory = min(used.Memory, peak-min(cache, peak))
	}
	return used, peak
}
