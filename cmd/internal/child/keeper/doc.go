// Package keeper runs a program below a process of its own, which can outlive the agent that asked
// for it.
//
// The agent starts a keeper (`muster keep`) for each rank, or for each free slot ahead of time. The
// keeper leads a session, starts the program in a process group, and reaps whatever the program
// leaves. Two pipes connect them: on one the agent writes orders, on the other the keeper writes
// the program's status. The end of either says that the other side has gone. Nothing polls: while
// nothing happens, a keeper only touches its directories against cleaners, a few times an hour,
// and reads the lease of its host when the one that it knows has ended.
//
// On a host of the pool, a keeper waits for a new program if the last has left no process. So a
// world that restarts needs no new keepers.
//
// With Spec.Dir the pipes are FIFOs there, and the latest status is in a file beside them. An
// agent that is started later adopts the keeper there, or reads how the program ended in the
// meantime.
//
// A keeper does not start its program after the deadline in its Spec, which is the end of the
// host's lease. The keeper may have been frozen, and the rank may have run elsewhere.
//
// A program is asked to end once, by a signal to it alone or to its process group. When it has
// ended, its descendants get that signal unless they have had it. When the grace period has ended,
// the keeper kills them. If the keeper itself is killed, the agent finds them.
//
// With a Group the program starts in that control group, and the keeper stays outside. The keeper
// ends a run that breaches a limit. After the run it removes the group, or leaves it for the next.
//
// Each rank pays for the memory of its keeper. So this package and those below it import only the
// standard library, x/sys and the small packages of sys. cmd/keeper is its main.
//
// # Words
//
//	news     the pipe with the keeper's statuses
//	control  the pipe with the agent's orders
//	guest    a command that runs in the control group of another program, below a keeper of its own
//	mark     a variable that only one program has, by which the agent finds its orphans
//	tag      a hash of the mark, which processes inherit even if they clear their variables
//	claim    a text that shows other agents whose program a keeper runs
//	breach   a run has reached its limit on memory or processes
//	parked   a second process of a program, which waits to become its next run
//
// # Sides
//
// The package is two programs. The name of a file begins with the side on which its code runs:
//
//	keeper_  Only in the keeper process, below Main. A batch node also calls CommandIn.
//	caller_  Only in the processes that use keepers: the agent, and `muster run`.
//	shared_  On both sides. The two halves of a format or of a system call stay together here.
//
// Each side uses the shared files, and nothing of the other side. A caller may adopt the keeper of
// an older release, so orders, statuses and the files in a Spec.Dir must stay compatible.
//
// Package output writes the log, and copies it to a file that the user has named. Package shm
// cleans /dev/shm. The code that other processes need too is in sys: the process table in proc,
// control groups in cgroupfs, the search for a program in exe, and the protocol PMI-1 in pmi.
//
// # Files
//
// The keeper; start at keeper_run.go:
//
//	keeper_main.go           Main, which receives one Spec after the other
//	keeper_slot.go           what stays from one run to the next
//	keeper_run.go            one run, from its start to its last status
//	keeper_start.go          the start of the program
//	keeper_start_hung.go     a start that waits for a dead mount still obeys a stop
//	keeper_container.go      the start of a program in a container
//	keeper_guess.go          whether a command is Python or an MPI program
//	keeper_inherit_linux.go  the tag, the OOM score and other settings that a program inherits
//	keeper_keyring_linux.go  a new keyring for a program of another user
//	keeper_files.go          the standard files of the program
//	keeper_error_file.go     the exception that the program leaves
//	keeper_locks.go          the locks on its port and its directories
//	keeper_stop.go           orders, stops, and the processes that outlive the program
//	keeper_shell.go          signals for the programs below a shell
//	keeper_pause.go          the pause of a program whose host has no lease
//	keeper_pass.go           the stop signal when a user sends it, and the run goes on
//	keeper_abandon.go        a program that outlives SIGKILL
//	keeper_fault.go          whether the machine has caused a failure
//	keeper_group.go          how the program enters its group; when that can be reused
//	keeper_guard.go          breaches of the group's limits
//	keeper_oom.go            whether the program has run out of memory
//	keeper_kernel_log.go     the victims of the OOM killer in /dev/kmsg
//	keeper_usage.go          what an ended program has used
//	keeper_pmi.go            the PMI server of an MPI program
//	keeper_channel.go        the reports of a batch node, and the last line of its output file
//	keeper_standby.go        standby: its protocol, and the choice of a warm or cold start
//	keeper_standby_park.go   a process that is parked before the Spec of its run arrives
//	keeper_requests.go       the answers to Find, Program.Spec and Reader
//	keeper_memory_linux.go   how a keeper stays small
//	keeper_system_*.go       system calls that only Linux has
//
// Its callers; start at caller_starter.go:
//
//	caller_starter.go        Starter, which starts keepers and reuses them
//	caller_binary*.go        the executable of a keeper
//	caller_program.go        Program: adoption, orders, and the wait for the end
//	caller_beside.go         guests, which run beside a program
//	caller_standby.go        how a process is parked and woken
//	caller_find.go           keepers whose directories are unknown
//	caller_families.go       the keeper above a process, and the sockets below a keeper
//	caller_orphans.go        the processes that a killed keeper has left
//	caller_processes.go      the processes of programs, and those that they have left
//	caller_reader.go         Reader: a keeper without a program reads a user's file
//	caller_usage.go          what a running program uses; the memory of the machine
//	caller_group_reuse.go    a control group for the next run
//	caller_reset.go          a Spec.Dir for the next run
//	caller_user_dirs.go      temporary files of a program's user
//	caller_logs.go           the format of logs, from package output
//
// Both:
//
//	shared_spec.go           Spec
//	shared_container.go      Container
//	shared_status.go         Status, and the files in a Spec.Dir
//	shared_stored_texts.go   facts that a Status, also of an older keeper, has only as a sentence
//	shared_wording.go        the advice in a Status, reworded for a batch script
//	shared_wire.go           the encoding of a Spec; orders; the messages of a Reader
//	shared_lease*.go         the lease of the host, in memory that all its keepers share
//	shared_pmi.go            the messages about PMI
//	shared_channel.go        the messages between a keeper and a batch node
//	shared_standby.go        the messages about standby
//	shared_owner.go          how a keeper shows whose program it runs
//	shared_waits.go          times on which both sides rely
//	shared_group.go          whether a run owns its Group, and may leave it to the next
//	shared_memory_limit.go   the control group that limits the memory of this process
//	shared_oom.go            the watch on the kernel's counter of OOM kills
//	shared_locks.go          Hold, which keeps cleaners from directories; locks on ports
//	shared_user_dirs.go      the directory that only a program's user can enter
//	shared_raw.go            files and pipes without Go's poller
//	shared_system_*.go       system calls that only Linux has
package keeper
