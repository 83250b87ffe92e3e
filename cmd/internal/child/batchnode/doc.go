// Package batchnode is the inside of a job of `muster sbatch`: its nodes, its script, and the steps
// that srun starts.
//
// The program of each rank is a node (Run). Rank 0 is the head, which runs the script. The other
// nodes are workers. At the start each worker connects to the head, over TLS with the key of the
// attempt. The head then stops listening, so a running job has no open port.
//
// A node serves srun on a Unix socket, and only for its own descendants. The head passes streams
// on between nodes. A step takes three kinds of stream, each of which begins with one request:
//
//	REQUEST   PURPOSE
//	describe  srun learns its job from its own node.
//	reserve   The head chooses the nodes of the step, and holds their room until the stream ends.
//	launch    One node runs its part of the step: the tasks, as its own children. The stream carries
//	          their input, output, signals and exits. They are killed if it ends.
//
// So a step needs neither the servers nor the agents, not even to start. Only a step with a
// container of its own waits for the agents of its nodes. An srun outside the job reaches the head
// through an exec: see visit.go.
//
// # How a job ends
//
//	EVENT                 CONSEQUENCE
//	the script exits      All nodes end what is left. The head exits as the script has.
//	after a failed task   The node of that task exits first, and with the code of the script. So
//	                      the cluster takes that host and that task's last lines for the cause.
//	the cluster stops it  Each node signals all its processes except srun, and waits for them.
//	it cancels itself     The head ends all processes, and reports that to its keeper.
//	a node is lost        A step that needs it never returns, so the script cannot mistake that for
//	                      a failed task. The cluster notices the loss, and stops the attempt.
//
// # Files
//
// These files run in a node; start at node.go:
//
//	node.go                 Run; what all nodes do
//	worker.go               the nodes other than the head
//	links.go                how the nodes find and trust each other
//	children.go             the processes below a node
//	part.go                 the tasks of a step on one node
//	task.go                 one of them, with its files
//	tail.go                 the last lines of a task
//	duty.go                 when the silence of a node is a hang
//	keeper.go               the channel to the keeper, which needs no disk
//	containers.go           the containers of a node, and how long each lasts
//	container_delays.go     why a step still waits for its container
//	container_enter.go      how a process starts inside
//	container_variables.go  the variables inside
//	pins.go                 the digest of an image's name; runPin runs in a child of the head
//
// These run only in the head:
//
//	head.go                 the script, and the end of the job
//	head_blame.go           which failed task is the cause of a failed job
//	head_notes.go           the lines that say why a job has ended
//	head_hang.go            the line that says that it hangs
//	visit_head.go           steps from outside, with their variables and directory
//	room.go                 which nodes and GPUs a step gets, and when
//
// These run in srun; start at srun.go:
//
//	srun.go                 Step.Run, which starts a step; Cancel runs in scancel
//	visit.go                how it reaches a job from outside
//	plan.go                 what the options of srun ask for
//	srun_container.go       the options about images, and the wait for containers
//	srun_supervise.go       exits, signals and time limits
//	srun_io.go              input and output; a node also uses its type route
//
// These have code for both a node and srun:
//
//	wire.go                 the messages
//	variables.go            the variables of the script and of tasks
//	output.go               lines, labels and files
//	output_upload.go        where the files of a job with an upload land
//	secrets.go              which output is masked, and where
//	hold.go                 what stands in for the script of salloc, or of a srun without a job
//	visit_resume.go         how a visit outlasts its exec
//	tether.go               the stream of bytes that does so
//	terminal.go             --pty
//	pmi.go                  the keys and barriers of MPICH
//
// The agent uses the exported names of these files, and the rest runs in a node:
//
//	agent.go                what an agent tells a node: Config, and the inbox for signals
//	agent_calls.go          how a node gets a container from its agent
package batchnode
