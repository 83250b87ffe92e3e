package cgroup

import (
	"cmp"
	"errors"
	"path/filepath"

	"github.com/opencontainers/cgroups"
	"github.com/opencontainers/cgroups/fs"
	"github.com/opencontainers/cgroups/fs2"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
)

const (
	// leastMemory is the lowest limit. With less, starting a program fails as if the host were full.
	leastMemory = 8 << 20
	// leastProcesses leaves room for the thread of the keeper that starts the program.
	leastProcesses = 2
	// maxProcesses is the greatest limit that the kernel accepts.
	maxProcesses = 1 << 22
	// The kernel accepts a quota of 1 ms or more in a period of at most 1 s.
	usualPeriodUs, longPeriodUs, leastQuotaUs = 100_000, 1_000_000, 1000
	// The default and the range of cpu.shares in cgroup 1, and of cpu.weight in cgroup 2.
	defaultShares, leastShares, maxShares = 1024, 2, 1 << 18
	defaultWeight, leastWeight, maxWeight = 100, 1, 10_000
)

// limit sets the limits of a group.
func (t *Tree) limit(g *cgroupfs.Group, l Limits) error {
	processes := cmp.Or(l.Processes, t.each)
	r := &cgroups.Resources{
		SkipDevices: true,
		PidsLimit:   new(int64(min(max(processes, leastProcesses), maxProcesses))),
		Memory:      int64(g.MemoryBytes),
		MemorySwap:  int64(g.MemoryBytes), // the limit of memory and swap together
	}
	if milli := uint64(l.MilliCPUs); milli > 0 {
		r.CpuPeriod = usualPeriodUs
		if milli*usualPeriodUs/1000 < leastQuotaUs {
			r.CpuPeriod = longPeriodUs
		}
		r.CpuQuota = int64(milli * r.CpuPeriod / 1000)
		// On a busy host, each processor of the run weighs as much as a group with the default.
		r.CpuShares = min(max(milli*defaultShares/1000, leastShares), maxShares)
		r.CpuWeight = min(max(milli*defaultWeight/1000, leastWeight), maxWeight)
	}
	if !g.Unified {
		return limit1(g, r)
	}
	manager, err := fs2.NewManager(&cgroups.Cgroup{Resources: r}, g.Pids)
	if err != nil {
		return err
	}
	return manager.Set(r)
}

// limit1 sets the limits in cgroup 1. The library's manager would visit all controllers.
func limit1(g *cgroupfs.Group, r *cgroups.Resources) error {
	if r.Memory > 0 {
		if !cgroups.PathExists(filepath.Join(g.Memory, "memory.memsw.limit_in_bytes")) { // swap is not counted
			r.MemorySwap, r.MemorySwappiness = 0, new(uint64(0))
		}
		if err := new(fs.MemoryGroup).Set(g.Memory, r); err != nil {
			return err
		}
	}
	if g.CPU != "" {
		// EINVAL means that a group above has a lower quota, which then applies.
		if err := new(fs.CpuGroup).Set(g.CPU, r); err != nil && !errors.Is(err, unix.EINVAL) {
			return err
		}
	}
	return new(fs.PidsGroup).Set(g.Pids, r)
}
