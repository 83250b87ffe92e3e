package cgroupfs

import (
	"cmp"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Group is the control group of a run. The agent creates it and sets its limits. Its parent has all
// runs of that agent. The agent and its keepers hold a shared flock on the parent, so a parent
// without a lock is stale.
type Group struct {
	// Unified is true for cgroup 2, where all the directories are the same.
	Unified bool
	// The directory of each controller. CPU is empty if the run has no such limit.
	Memory, Pids, CPU, CPUAcct string
	// Devices is the directory of the devices controller in cgroup 1; empty unless GPUs are fenced.
	Devices string `json:",omitempty"`
	// Home is the group of the keeper in cgroup 2. In cgroup 1 that is the parent's parent.
	Home string `json:",omitempty"`
	// MemoryBytes is its limit; 0 = none.
	MemoryBytes uint64 `json:",omitempty"`
	// HasDefaultMemory means that the job has not named that limit.
	HasDefaultMemory bool `json:",omitempty"`
	// CPUs has the CPUs on which its processes run; empty = all.
	CPUs []int `json:",omitempty"`
	// Serial identifies a reused group across its renames. keeper.Starter sets it.
	Serial uint64 `json:",omitempty"`
	// Settings is the result of ReadSettings after its last run; empty if the group is new.
	Settings string `json:",omitempty"`
}

// PinnedTo returns g.CPUs. g may be nil.
func (g *Group) PinnedTo() []int {
	if g == nil {
		return nil
	}
	return g.CPUs
}

// ReadSettings returns the limits of a group of cgroup 1 as one text, which changes if a program of
// root edits one. The limit with swap cannot fall below that of memory, so it is left out.
func (g *Group) ReadSettings() string {
	text := Read(g.Pids, "pids.max")
	for _, name := range []string{
		"limit_in_bytes", "soft_limit_in_bytes", "kmem.limit_in_bytes", "kmem.tcp.limit_in_bytes", "swappiness", "oom_control",
	} {
		text += Read(g.Memory, "memory."+name)
	}
	for _, name := range []string{"cfs_quota_us", "cfs_period_us", "cfs_burst_us", "shares"} {
		text += Read(cmp.Or(g.CPU, g.CPUAcct), "cpu."+name) // most machines mount cpu and cpuacct together
	}
	return text
}

// Dirs returns each directory of the group once, beginning with Pids.
func (g *Group) Dirs() (dirs []string) {
	for _, dir := range []string{g.Pids, g.Memory, g.CPUAcct, g.CPU, g.Devices} {
		if dir != "" && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// MemoryUsage returns the anonymous and shared memory of the group, and its page cache.
func (g *Group) MemoryUsage() (used, cache uint64) {
	stat := Read(g.Memory, "memory.stat")
	if g.Unified {
		return SumOf(stat, "anon", "shmem"), SumOf(stat, "active_file", "inactive_file")
	}
	return SumOf(stat, "total_rss", "total_shmem"), SumOf(stat, "total_active_file", "total_inactive_file")
}

// CPUTime returns the processor time that the group has used.
func (g *Group) CPUTime() time.Duration {
	if g.Unified {
		return time.Duration(SumOf(Read(g.CPUAcct, "cpu.stat"), "usage_usec")) * time.Microsecond
	}
	return time.Duration(ReadNumber(g.CPUAcct, "cpuacct.usage"))
}

// KernelPeak returns the most memory that the group has used, with the page cache. It is 0 in
// cgroup 2 before Linux 5.19.
func (g *Group) KernelPeak() uint64 {
	if g.Unified {
		return ReadNumber(g.Memory, "memory.peak")
	}
	return ReadNumber(g.Memory, "memory.max_usage_in_bytes")
}

// Processes returns the number of processes and threads in and below a group; 0 if it is unknown.
func (g *Group) Processes() uint32 { return uint32(ReadNumber(g.Pids, "pids.current")) }

// ResetForReuse resets the counters of a group, and returns it as the next run will find it. If
// that fails, it removes the group and returns nil.
func (g *Group) ResetForReuse() *Group {
	if Write(g.Memory, "memory.max_usage_in_bytes", "0") != nil || Write(g.CPUAcct, "cpuacct.usage", "0") != nil {
		g.Remove()
		return nil
	}
	left := *g
	left.Settings = g.ReadSettings()
	return &left
}

// Become renames the directories of g, a result of ResetForReuse, to the paths in next. Both must
// have the same limits. After an error the caller removes both groups.
func (g *Group) Become(next *Group) error {
	to := next.Dirs()
	for i, dir := range g.Dirs() {
		if err := unix.Rename(dir, to[i]); err != nil {
			return err
		}
	}
	next.Serial, next.Settings = g.Serial, g.Settings
	return nil
}
