// Package proc reads the processes of this machine from /proc, and helps a process to supervise
// those below it.
//
// A supervisor calls BecomeReaper, so that a process stays its descendant even if the parent ends.
// The batch node and `mpirun hold` then collect exits with Reap. The keeper has a loop of its own,
// which also adds up what each process has used.
//
// # Files
//
//	table.go        Entry, and the process table
//	descendants.go  the processes below and above one
//	kill.go         SIGKILL, and the processes that survive it
//	reap.go         the exits of children
//	reader.go       reads in /proc that may hang
//	usage.go        the memory and the processor time of a process
//	ulimits.go      the umask and the limits that a child inherits
//	system_*.go     the parts that need Linux
package proc
