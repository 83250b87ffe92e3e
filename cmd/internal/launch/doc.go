// Package launch is one `muster run`: this node's part of a job, from the search for its peers to
// the reason for its exit code.
//
// A job uses one of three clusters: a permanent one, one server inside this process, or servers
// inside the processes on its first nodes, the heads. Each node creates the same world there, so
// the first request wins and the others change nothing. Each node then runs an agent that serves
// only that world. The ranks start when all nodes have joined.
//
//	launch.go     Config, and the choice of the cluster
//	capacity.go   refuses a job for which this node is too small
//	heads.go      finds the heads, and serves as one
//	heads_end.go  keeps the heads until all nodes know how the job has ended
//	job.go        creates the world, runs the agent, and reads the outcome
//	image.go      keeps the nodes to one image, and their logins out of the world
//	waiting.go    tells the user what the job waits for
//	pulls.go      tells the user how far the pull of the image has come
//	events.go     tells the user which ranks fail or stall, and when the time limit is near
//	stop.go       turns signals and lost heads into a stop
//	notify.go     waits until the last events are posted
//	errors.go     the ways in which a job can fail; cli gives each its exit code
//
// It handles the signals of this process, and starts servers through node. It reads no flag.
package launch
