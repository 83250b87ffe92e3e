// Package simulation runs the whole system under faults, in virtual time: the real servers, the
// real agents and the SDK. It replaces only the network, the disks and the processes of ranks.
// Package workload provides the users and most checks, and package ledger those of Raft.
//
// A seed gives a plan: the setup of a cluster, and a list of faults. Each plan runs in a process of
// its own, so a panic or a deadlock is a finding like any other, and nothing needs to be cleaned
// up. With the overlay of package replay, two runs of a plan are equal.
//
// Virtual time stands still while a goroutine waits for a mutex. So simulated hardware only makes
// calls wait whose callers hold none.
//
// A goroutine cannot be killed or paused. Instead, a process that is killed loses its connections,
// its disk and its keepers, and what it still does reaches nobody. A paused one waits in its calls
// to them, but its timers go on. The same holds for a program that its keeper has paused, by the
// real keeper.Lease and up to a second late. The clock of a host may drift by 1/1,000.
//
// # Checks
//
// All checks except the last three rely only on what programs, keepers and clients have observed.
//
//   - linearizable: Reads and writes of worlds are consistent with a single order that respects
//     real time, and each request takes effect once.
//   - once: No order, task or completed role is executed twice, except after a restore or a retry.
//     No rank has two processes on the same host.
//   - fencing: No program starts after its rank has been reassigned.
//   - one-writer: No rank has two runs that are not paused, even across the worlds that a job
//     creates for one replica. Exempt are an earlier run of rules without pauses, and one that
//     never pauses and is restarted by hand after its wait.
//   - short-cut: No run is told to end because of a cut, or a frozen or dead agent, if its hosts
//     can report again within the lease and the wait of its world. That wait counts as 0 while
//     ranks are starting, and for a job of several roles. An explicit --keep bounds it for a dead
//     agent.
//   - needless-pause: No run on a sound host is paused while one server is out, while servers
//     refuse connections, or after the last leader was stopped in good order.
//   - devices: No device is held by two ranks. No world is assigned a host that does not accept new
//     ranks. No world is assigned capacity that is already in use. No world gets more than its
//     team's limit allows.
//   - taken-early: No world is assigned the devices of a running rank, except after a fault, after
//     a requested restart, or after a stop that came while that rank was starting.
//   - expiry: A member expires only if faults on its own machine have kept it from reporting for a
//     full lease period.
//   - restarts: The number of restarts that count toward a world's restart limit does not exceed
//     the number of times that its programs failed.
//   - outcome: Every termination and every signal has a cause, no grace period is cut short, and no
//     task is lost. Only a run that is paused, or may have a successor, gets no grace.
//   - size: All ranks of an attempt agree on the world size, and that size is allowed.
//   - quota, holding: Scheduler promises 1 and 2 (guarantees.md) hold even when users try every
//     flag and command with extreme values.
//   - in-vain: No world is preempted for a world that a planned drain then keeps out.
//   - held, begin-time, turn, bystander: No job starts while it is held, or before its begin time.
//     It neither delays nor preempts others meanwhile, and then joins the back of the queue.
//   - array-limit: The waiting tasks of an array obey a limit that was lowered.
//   - gpu-out, gpu-charge: No world is assigned a GPU that is out of service. A restart caused by
//     such a GPU does not count toward the restart limit. No rank starts on a GPU that went out of
//     service while the rank's image was being pulled.
//   - one-key: All nodes in one attempt of a batch job share a key, even across a rotation of the
//     cluster secret. No other node has that key.
//   - pull-charge, pull-wait, pull-once: An image pull does not count toward the time limit or the
//     restart limit, and does not delay other worlds. The ranks start together after the pull. A
//     host runs only one pull of an image at a time for each owner.
//   - frozen: Each program sees exactly the files that were uploaded for it.
//   - warm-start, stop-announced: A standby process is activated only for the command, rank and
//     devices that it was started with. A batch node is notified before the cluster stops it.
//   - watch: Each event arrives exactly once and in order.
//   - streams: Each byte sent to or from a command that runs next to a rank, as with muster exec,
//     arrives exactly once and in order.
//   - progress: The cluster has a leader 30 s after the last fault. A further limit of 3 minutes
//     starts once those 30 s have passed and the operator has stopped making changes. Within that
//     limit, every world that fits in the pool must have run or ended. The operator says that a
//     host is off once it has no programs left and will never return. If an agent was replaced by
//     one with another key, the limit starts after the waits of its runs.
//   - leftovers: No process, directory, port or upload remains on a host 90 s after the last world
//     has ended. No world outlives its job.
//   - replicas: All servers have the same state at the same log index, and they eventually reach a
//     common index.
//   - raft-…: Each write to a server's disk preserves Raft's invariants (package ledger). At the
//     time of each write, only committed entries have been applied.
//
// # Not covered
//
//   - The real keeper, signals, output, --check, --user, the CLI and Python. Tests with real
//     processes cover these.
//   - Cgroups, GPU measurements, TMPDIR, MPI, and batch jobs that have steps or use several hosts.
//   - A server's files on disk. The disk search covers these.
//   - A complete pause of a process. In the simulation, the timers of a paused process keep
//     running.
//   - Drift in the timers of an agent. Only its keepers and their lease follow the host's clock.
//   - Pauses of programs that have joined, since only greedy users run those, on sound hosts.
//   - Jumps in a host's wall clock, and disk faults that affect the files of programs and keepers.
//   - Older binaries. The current code runs the previous version of the rules.
//   - The previous rules with the special workloads, such as greedy and gpus. Only the usual
//     workload starts with those rules.
//   - Large pools, many failures of the same rank, and anything that takes hours.
//
// The torture test applies the same checks to real processes, except the three about pauses. It
// restores no backups, compares the servers' states only at the end, and allows 5 s of slack for
// stalled processes.
package simulation
