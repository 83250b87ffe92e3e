// Package sys has no code. The packages below it are shared by the agent and the processes that it
// starts:
//
//	cgroup      creates the control groups of runs, and sets their limits
//	peer        identifies the process at the other end of a Unix socket
//	pythonpath  keeps the hook of --watch-collectives at the head of PYTHONPATH
//	atomicfile  replaces a file in one step
//
// The keeper links the rest, and each rank pays for the memory of its keeper. So these import no
// library but x/sys, and never package net:
//
//	cgroupfs    reads and removes a control group
//	pmi         answers the requests of one MPI process
//	exe         finds the program of a command, and whether it is Python or uses MPI
//	proc        reads the process table, and kills and reaps processes
//	userpath    follows the paths that a user has named
//
// A package imports only those below it in these lists, and nothing of host or child.
package sys
