package client

// Standby marks the point at which a process waits for the next attempt, in a world with --standby.
// Call it once, after the slow part of the start.
//
// In a rank, and without Muster, it returns false at once. The host then runs the program a second
// time, up to this call. There it returns true when that process has become the rank, with the
// variables and the standard files of the new attempt. If no attempt comes, the process is ended.
//
// So the code before the call runs beside the rank. It may load and compute, but must not write
// files, join, listen or use a GPU. It must not keep RANK, MASTER_PORT or other variables of an
// attempt. Only the process that the host has started takes part, not its children.
func Standby() (wasParked bool) { return standby() }
