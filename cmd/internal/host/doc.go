// Package host has no code. The packages below it make a machine a host of the pool:
//
//	agent        turns orders into processes, and takes them over after a crash; start here
//	logins       vouches for the Unix users of the machine
//	images       keeps the images of jobs, and their containers
//	uploads      fetches and keeps the directories that were submitted with jobs
//	scratch      gives each world a TMPDIR, and deletes its temporary files
//	logs         stores, reads and deletes the output of ranks
//	series       records the speed and the usage of a run over time
//	stacks       reads the states and stacks of processes
//	pmi          exchanges the keys of MPI programs
//	standby      contains the hook that parks a Python program for a warm start
//	statedir     stores what the next agent needs
//	rankenv      computes the variables of a rank
//	gpu          observes the use and the faults of GPUs
//	hardware     finds processors, memory and GPUs
//	machine      is the operating system, which the simulation replaces
//	collectives  reads the collectives of PyTorch programs
//
// A package imports only those below it in this list. A host reaches the cluster through
// transport/client alone, and imports neither fsm nor raftnode.
//
// These packages run in the agent. Package child (cmd/internal/child) has the processes that the
// agent starts, such as keepers and batch nodes. Package sys (cmd/internal/sys) has the code that
// both sides share. Neither imports a package of this list.
package host
