// Package cgroup creates the control groups of runs, and sets their limits. Package keeper starts a
// program in its group, watches the group, and removes it. Both describe it as a cgroupfs.Group.
//
// All groups are below the one that the agent was given:
//
//	DIRECTORY                     PROCESSES
//	muster-host-ID/               all runs of one agent; it bounds the sum of their processes
//	muster-host-ID/ORDER/         one run
//	muster-host-ID/standby-NAME/  a parked process, and the run that it becomes
//	muster-agent/                 cgroup 2 only: the agent and its keepers, unless systemd has a leaf
//
// In cgroup 1 each controller has such a tree. Several agents can share a group, since each has an
// ID of its own. An agent that starts removes the trees that no agent or keeper holds.
package cgroup

// Limits are those of one run. 0 means none, and for Processes the default of the Tree.
type Limits struct {
	MilliCPUs   uint32
	MemoryBytes uint64
	Processes   uint32
	// HasDefaultMemory means that MemoryBytes is the default of a team.
	HasDefaultMemory bool
}

// Config describes the Tree of an agent.
type Config struct {
	// ID distinguishes the agent from others, and stays the same when it starts again.
	ID string
	// Delegated means that the agent may reorganise its group of cgroup 2, even if systemd has not
	// marked that as delegated.
	Delegated bool
	// Devices prepares the groups for a Fence. In cgroup 1 that costs each run one more directory.
	Devices bool
	// Pins prepares the groups for Tree.Pin.
	Pins bool
	// Processes is the default of Limits.Processes; 0 = a quarter of what the machine allows.
	Processes uint32
	// Slots is the number of runs that get a reserve of processes. Unless it is 0, Runs returns how
	// many exist.
	Slots uint32
	Runs  func() int
}
