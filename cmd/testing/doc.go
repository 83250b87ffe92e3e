// Package testing has no code. Below it is the equipment of tests and benchmarks. It may import
// cmd/internal, and the binary reaches none of it.
//
//	e2e      tests of the whole system
//	compat   compares this tree with the releases
//	lint     checks the source and the manual
//	bench    the benchmarks of the Makefile
//	demo     "make demo"
//	rig      measures what processes use, and prints the figures
//	fakegpu  stands in for nvidia-smi and the kernel's log
//	need     skips tests that lack a tool, a privilege or real time
//	plant    builds code with planted faults
//	replay   makes a run in virtual time repeat exactly
//	ledger   checks Raft's invariants at simulated disks
//	bulk     marks tests that are too slow for the race detector
//	testrun  selects tests for the Makefile, and reports those that were skipped
//
// Two packages stand beside the code that they drive: fsm/fsmtest and raftnode/raftnodetest.
package testing
