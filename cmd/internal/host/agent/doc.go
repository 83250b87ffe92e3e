// Package agent turns the orders of the cluster into processes on this machine.
//
// An Agent is one host, whatever the number of its worlds. Agent.Run (agent.go) joins the cluster
// and starts the background loops. Package host maps the packages that it uses.
//
// A run is one start of a rank's program. Three files explain how runs and agents differ:
//
//	kind.go    the kind of a run: plain, mpirun or batch node, and all that depends on it
//	start.go   the stages of every start, in their order; a protection for all ranks goes there
//	config.go  the modes of an agent: in the pool or reserved, and resumable or not
//
// # From an order to processes
//
// The leader sends one spawn order for each run of a rank. Package transport/client receives it,
// and calls the agent for each step. Steps that name no file are in orders.go.
//
//	step       purpose
//	Accept     chooses the port of rank 0, and stores the order before the client confirms it
//	checkRank  looks up the Unix user, and runs the host's --check (check.go)
//	fetch      provides the copy of an upload (fetch.go), and the container of an image (images.go)
//	Spawn      builds a keeper.Spec in the startStages, and hands it to a keeper
//	Forget     drops the order once the cluster has the exit
//
// The keeper (package keeper) is a small process that starts the program and writes its log. After
// Spawn, watch (runs.go) reports the start and the exit, and fault.go decides whether the host is
// to blame.
//
// # After a crash of the agent
//
// Keepers keep their programs for Config.Keep, and pause them before the cluster may replace them.
// The next agent continues from the state directory, as it does after an upgrade:
//
//	step    purpose
//	New     reads the stored orders, and adopts their keepers (agent.go)
//	join    presents the stored key and orders, so that it is the same host (join.go)
//	Resume  watches each adopted program, and so reports an exit that no agent has seen (orders.go)
//
// An order without a keeper was never started, and goes to Spawn. After a reboot that is uncertain,
// so the agent reports such a run as lost, and never starts it twice (statedir.Watermark). If the
// state directory is gone, the agent ends the old programs before it starts any (leftovers.go).
//
// # What users control
//
// The agent runs as root and serves all users, so it never trusts or blocks on anything that a user
// controls. paths_test.go in cmd/testing/lint counts all other file system calls in the agent and
// the keeper, so that a new call cannot be added unnoticed.
//
//   - The program, interpreter, PATH and working directory. The rank's keeper resolves these paths
//     as the user (sys/userpath), and can still be stopped if the lookup hangs
//     (child/keeper/keeper_start_hung.go).
//   - Paths in arguments. The keeper also resolves these paths as the user, with a timeout of half
//     a second. It uses the result only to warn about an MPI program whose ranks would each run
//     alone: keeper_guess.go.
//   - The progress file, and the related checkpoint and notice files. The agent never follows a
//     symbolic link or crosses a mount point. A separate process (child/keeper/caller_reader.go)
//     reads any file whose path leads through a link or a mount point.
//   - Error and log files. The keeper opens them as the user. Reads time out after two seconds, and
//     writes go through a bounded buffer.
//   - TMPDIR, copies of uploads, and a rank's directory. The agent owns the parent directories. It
//     removes these trees in the background, without following links or crossing mount points:
//     RemoveTree in disk_remove.go.
//   - /dev/shm. It is scanned and cleaned with the user's permissions: keeper/shm.
//   - The contents of uploads. The contents are validated while they are unpacked into a directory
//     that users cannot access.
//   - The /proc entries of the user's processes. The agent does not follow links there. If reading
//     a file can block, the agent reads it in the background, with a timeout: Read in reader.go.
//     py-spy runs as the user.
//   - Output, and the sockets for PMI and --standby. The rank's own keeper reads them into bounded
//     buffers.
//   - Reports from --watch-collectives. The agent limits their size, their rate and the number of
//     connections.
//   - The pipes of muster exec. Each pipe has its own goroutines. An agent upgrade stops any
//     command whose pipe hangs.
//   - Processes and memory. Cgroups limit both. When a limit is exceeded, the keeper kills the
//     whole cgroup: guard.enforce in keeper_guard.go.
//
// # The other files
//
// The host:
//
//	features.go, address*.go   its offer to the cluster, its address, and its interface for Gloo
//	pause*.go                  the lease of its keepers, which pause their programs at its end
//	contact.go                 the log entries about a cluster that is silent or refuses it
//	fitness.go                 sets the host aside while it cannot start ranks
//	boot_grace.go              lets ranks wait for users and mounts that are late after a boot
//	prepare.go                 keeps keepers and directories ready
//	gpus.go, images_host.go    its GPUs, and its containers apart from any run
//	shutdown.go                stops the programs, and leaves the cluster
//
// The start of a run:
//
//	kind_*.go                  the three kinds, and the containers of batch steps
//	users.go, submitter.go     its account, inherited variables and ulimits
//	script.go, run_files.go    the copies of its script and of this binary
//	limits.go, gpu_fence.go    its control group, and the GPUs that it may open
//	standby*.go                parks a process, and wakes it as the next run
//
// A program that runs:
//
//	progress*.go, stall.go     follow its steps, and find the origin of a hang
//	collectives.go             counts its collectives as signs of life
//	notices.go, saves.go       warn it of its end, and follow its checkpoints
//	usage.go, gpu_usage.go     sample its processors, memory and GPUs
//	output.go                  its log files, and the queries for its output and stacks
//	dir_locks.go               locks its directories against cleaners of /tmp
//	exec*.go, shell.go         the commands of `muster exec` beside it
//	ssh*.go                    the SSH servers beside it
//	survivors.go               its processes that SIGKILL has not ended
package agent
