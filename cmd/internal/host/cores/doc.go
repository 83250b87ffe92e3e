// Package cores gives ranks CPUs of their own.
//
// The cluster only counts CPUs. The agent chooses which ones a rank gets, when the rank starts:
//
//  1. A restarted rank gets its former CPUs if a parked process waits on them.
//  2. Otherwise the rank gets CPUs on the NUMA nodes of its GPUs, in proportion to those GPUs. A
//     rank without GPUs goes to the node with the most free CPUs.
//  3. Within a node, physical cores that are wholly free come first, with all their threads.
//  4. If a node has too few, the rest comes from the same socket, and then from any other.
//  5. If the machine has too few, the rank gets none, and runs unpinned.
//
// For example, node 1 has the cores 4-7, whose second threads are the CPUs 12-15. A rank with three
// CPUs and a GPU on that node gets 4, 12 and 5. The next such rank gets 6, 14 and 7.
//
// Several agents may share a machine, and ranks outlive their agent. So each CPU has two locks,
// which are abstract sockets: the agent holds one, and the rank's keeper holds the other. A CPU is
// free only if both are. Nothing is stored, and the kernel releases the locks of a dead process.
//
//	topology.go  reads the cores, nodes and sockets of the machine, and the position of a GPU
//	speeds.go    reports whether the cores differ in speed, so that the agent must not pin
//	pool.go      chooses CPUs, and locks them
package cores
