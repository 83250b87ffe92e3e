// Package statedir stores what an agent needs to continue where an earlier one has stopped.
//
//	lock            keeps a second agent out, and has the pid of the first
//	key             the secret that proves to the cluster that the agent is the same one
//	token           its credential, if it has logged in
//	secret-path     else the name of the file with the cluster's secret, if it uses that
//	servers         the addresses that it was given, and those of the present servers
//	joined          the name and the servers with which it last joined
//	boot            the boot of the machine in which the last agent started, and the last order
//	                of earlier boots
//	watermark       the highest order that may have started, see watermark.go
//	gpus            the faults of GPUs that the next agent must remember, see package gpu
//	ranks/ORDER/    the order of a rank, where its keeper is found, and how far its program has come;
//	                also its user, its peak, its last warning, and whether it is to be preempted
//	spare/          directories that are prepared for the next ranks, or left by ended ones
//	log-endings/    where keepers agree on the last line of a common log file
//	images/         images and containers, see package images
//	scratch/        where the temporary files of worlds are, see package scratch
//	uploads-suffix  part of the name of the directory in --upload-dir, if a user had taken that
//	uploads/        archives and their copies, see package uploads
package statedir
