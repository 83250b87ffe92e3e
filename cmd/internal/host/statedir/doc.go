// Package statedir stores what an agent needs to continue where an earlier one has stopped.
//
//	entry           content
//	lock            keeps a second agent out, and has the pid of the first
//	key             the secret that proves to the cluster that the agent is the same one
//	token           its credential, if it has logged in
//	secret-path     the path of the cluster's secret, if the agent uses that instead of a token
//	servers         the addresses that it was given, and those of the present servers
//	joined          the name and the servers with which it last joined
//	boot            the boot of the machine in which the last agent started, and the last order
//	                of earlier boots
//	watermark       the highest order that may have started, see watermark.go
//	gpus            the faults of GPUs that the next agent must remember, see package gpu
//	ranks/ORDER/    the order of a rank, where its keeper is found, and how far its program has come;
//	                also its user, its peak memory, its last warning, and any notice of preemption
//	spare/          directories that are prepared for the next ranks, or left by ended ones
//	log-endings/    where keepers agree on the last line of a common log file
//	images/         images and containers, see package images
//	scratch/        where the temporary files of worlds are, see package scratch
//	uploads-suffix  a suffix for the directory in --upload-dir, if a user had taken the usual name
//	uploads/        archives and their copies, see package uploads
package statedir
