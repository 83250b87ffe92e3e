// Package gpu observes the GPUs of a machine. It reports what it sees, and the cluster decides what
// that means for a GPU and for its job.
//
//	monitor.go     the Monitor, and what it stores for the next agent
//	inventory.go   which GPU a device is
//	kernel_log.go  follows the kernel's log, whose records record.go parses
//	poll.go        takes readings through smi.go and amd.go, and matches them to GPUs
//	faults.go      turns readings into faults and returns
//	driver.go      trouble of the driver or the fabric, and GPUs that MIG has split
//	late.go        notices GPUs whose nodes appear after the agent has started
//	memory.go      keeps the cluster's verdicts on the disk, for a cluster that has lost them
//	outsiders.go   finds processes that Muster has not started
//	start_check.go looks for them again just before a start
//	strangers.go   spares a job without --gpus the faults of GPUs that it does not use
//
// A device is a name that the host offers, such as "0" or a UUID. A card is the physical GPU that
// it means. An Xid is the number of an error that NVIDIA's driver writes to the kernel's log. Sound
// means healthy. A GPU is out while the cluster gives it to no rank, and afterwards it returns.
//
// A driver with a failed GPU may block its callers for ever. So one goroutine makes all such calls,
// and holds no lock meanwhile.
package gpu
