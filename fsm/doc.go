// Package fsm is the replicated state machine: the state of a cluster, and every rule that changes
// it.
//
// Each node has a State. The leader writes commands to the Raft log in entries, and every node
// calls State.Apply with each entry, in order. Apply returns one Outcome per command: the answer to
// a request, or a refusal with a reason. Equal logs lead to equal states, on any machine and
// however often a state was saved and loaded. So the package has no clock, randomness, I/O,
// goroutine, lock or logger, and no output depends on the order of a map. Time and random ids
// arrive with the entries.
//
// # What the state contains
//
// A world is a named group of processes with ranks. A process joins it as a member, or a host runs
// the process. A host is an agent on a machine, and a member of the pool. Each rank and each name
// of a host is a seat with one holder at a time, and each new holder gets a new incarnation.
// Members report regularly. One that is silent for longer than its lease expires. The ranks of a
// host live by its lease.
//
// A place is the ranks of a world that run on one host together. A world waits until there are
// hosts for all its places, and starts then. The state does not choose them. The leader's scheduler
// (system/scheduler) proposes Place, Preempt and Postpone, and the rules check that each is safe:
// no room is given twice, and no team exceeds its limits. Preferences belong to the scheduler.
//
// A job is a record above ordinary worlds. It creates one for each replica of its roles, or for
// each task of an array when that is next. It stops them, and keeps how each has ended.
//
// Numbers identify whatever happens: incarnations, orders, stop operations, events. The state draws
// them from one counter, so a greater number is always later. The cluster clock is the latest time
// that a leader has written to an entry. It never goes back.
//
// # Where to find a rule
//
// The prefix of a file is its subject. Start at apply.go, which has the function of each command.
//
//	spec_*      which specs of worlds and jobs are valid, whatever the pool has
//	world*      how worlds are created, change their status, stop and end; timers, time limits, size
//	member_*    who joins and leaves; leases, reports, exits, progress and pending orders
//	host_*      the pool: hosts that join, leave or are cordoned; room, places, gangs and preemption
//	job*        jobs of several worlds: roles, arrays, dependencies, their names and their end
//	history*    the totals and summaries of jobs, and the records that outlast them
//	team_*      the limits of teams, and their usage
//	archive*    the records of uploaded directories: who may use them, their space and their end
//	recovery_*  what follows a failure: its cause, the episode, the policy, the next attempt
//	access_*    identities and their lifetimes, rights, secrets, and the shares of teams in the tables
//	query_*     what callers read: views, status, explanations, watches; the scheduler's pool
//	persist_*   how a state is saved, loaded, restored, checked and compared with those of others
//	events*     the histories of worlds and of the cluster, and who is notified
//	timers*     how the leader learns deadlines, and reports those that have passed
//	container_* tables and sorted walks, without rules
//	v1_*        the placement of version 1, for old logs and upgrades; its results must not change
//
// The other files serve all subjects: state.go, settings.go, phase.go (the stop and start of the
// system), requests.go (no request is applied twice), bounds.go, refuse.go and names.go.
//
// Records of members are encoded by hand, in persist_wire.go. With protobuf messages, joins take
// 13 % more processor time (muster bench joins).
//
// # Concurrency
//
// A State is not safe for concurrent use: its owner has a lock. Records that it returns are
// replaced, never changed, so callers may keep them and read them without the lock. Apply waits for
// readers, so each read is short: it returns a bounded page, and the caller asks for the next one.
//
// # How to add a command
//
//  1. Add its message to Command in entry.proto, and its answer to Outcome. Say there why a retry
//     is harmless.
//  2. Add a row to State.permit and a case to State.applyCommand, and write the rule in the file
//     of its subject. Check first, refuse with a Reason, and write last.
//  3. Write only through the functions put…, update…, replace… and drop…, which keep indexes,
//     counts and the digest up to date. They also note which worlds have changed. When the command
//     is over, those get their status or end. Call settle before you return a status or the
//     state's number.
//  4. Store a new fact in a record of snapshot.proto. Write it in persist_snapshot.go, read it in
//     persist_load.go, bound it in bounds.go and check it in persist_check.go. Facts about members
//     are fields of record (member_record.go, persist_wire.go).
//  5. Let the generator in generate_test.go draw the command, and test it in a script in testdata.
//
// # How to add a timer
//
// The state only computes deadlines. The leader watches them, and proposes a Due command when one
// has passed. Apply checks the deadline again, and then acts. For a timer of a world:
//
//  1. Add a TimerKind, and a list of generations to Due in entry.proto. If the timer counts from a
//     new time, add that to WorldRecord and bound it in bounds.go.
//  2. Add a row at the end of worldTimers in world_timers.go. It has the deadline, the action, the
//     explanation, the shift at a restore, and the effect of the mass-expiry brake.
//  3. Call State.armTimer in each rule that sets the deadline or makes it earlier. The leader finds
//     a later deadline by itself.
//  4. Let the generator reach the timer. TestHistories then finds a missing call of armTimer, and
//     the tests named TestWorldTimers find a missing row, column or shift.
//
// A new timer changes the rules, so it has no deadline before its gate applies.
//
// # How to change a rule
//
// Nodes replay old entries, and nodes of different versions run together. So once a rule was
// released, it must keep its effect on the entries that follow it. A changed rule gets a gate of
// the open version in versions.go, and applies only if State.follows that gate. The state moves to
// a version when all voters know it. Texts that are stored (reasons, causes, events, answers) are
// part of the rules. TestGolden fails if a rule changes without a gate.
package fsm
