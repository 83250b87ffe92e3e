package keeper

// Group is the control group of a run. The agent creates it and sets its limits.
type Group struct {
	// Unified is true for cgroup 2, where all the directories are the same.
	Unified bool
	// The directory of each controller. CPU is empty if the run has no such limit.
	Memory, Pids, CPU, CPUAcct string
}
