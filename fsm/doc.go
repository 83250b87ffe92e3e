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
// hosts for all its places, and starts then.
//
// Numbers identify whatever happens: incarnations, orders, stop operations, events. The state draws
// them from one counter, so a greater number is always later. The cluster clock is the latest time
// that a leader has written to an entry. It never goes back.
//
// # Where to find a rule
//
//	apply.go                          which function applies which command
//	member_join.go, member_claim.go, member_detached.go    who becomes a member, and who leaves
//	access_authorize.go, access_rights.go           which caller may make which request, and what it sees
//	access_identities.go, access_security.go, access_share.go  identities, the secret in use, and what teams may hold
//	access_lifetime.go                       when identities, invitations and sessions of browsers expire
//	access_credentials.go                    who may speak for a member
//	host_pool.go, host_scheduler.go             what room the hosts have, which worlds wait for it, and who gets it
//	host_features.go                       what worlds need of the agents of their hosts
//	host_cohort.go                         hosts that are alike, so that rules need not visit each
//	host_placement.go                      places on hosts, and the orders to start their ranks
//	world_master.go                         where the processes of a world meet
//	host_join.go, host_held.go                  hosts that join, return and leave; what they report about ranks
//	host_cordon.go                         hosts that are cordoned or drained, by an operator or after failures
//	member_report.go, member_expire.go, member_brake.go    leases, failed actors, and what happens to members that are silent
//	member_exit.go, recovery_cause.go                 how a process ended, and the first cause of a world's trouble
//	world.go, world_settle.go, world_ended.go     how worlds are created, change their status, end and are forgotten
//	world_outcomes.go, world_outcomes_part.go, world_again.go    what an ended world keeps of its ranks, and how it runs again
//	recovery_episode.go, recovery_attempt.go            what follows when ranks fail or hosts are lost, and how ranks start again
//	member_progress.go, query_straggler.go         how far programs have come, and which ranks have stalled or are slow
//	recovery_restart.go, world_stop.go, phase.go     restarts on request, stop operations, the stop and start of the system
//	member_orders.go, timers.go, timers_due.go     orders that were not accepted, and deadlines
//	settings.go, requests.go          settings, and requests that must not be applied twice
//	query_view.go, query_roll.go, query_hosts.go        what operators read
//	query_output.go                         which host has the output of a run
//	query_explain.go, query_waiting.go            why something happens, or does not
//	events.go, events_gather.go, events_notify.go   the histories of worlds and of the cluster, and who gets the events
//	persist_snapshot.go, persist_load.go, persist_restore.go  how a state is saved, loaded and replaced
//	check*.go, persist_digest.go              whether a state is consistent, and equal to those of other nodes
//
// Records of members are encoded by hand, in persist_wire.go. With protobuf messages, joins take 13 % more
// processor time (muster bench joins).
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
//  4. Store a new fact in a record of snapshot.proto. Write it in persist_snapshot.go, read it in persist_load.go,
//     bound it in bounds.go and check it in persist_check.go. Facts about members are fields of record
//     (member_record.go, persist_wire.go).
//  5. Let the generator in generate_test.go draw the command, and test it in a script in testdata.
//
// # How to change a rule
//
// Nodes replay old entries, and nodes of different versions run together. So once a rule was
// released, it must keep its effect on the entries that follow it. A changed rule gets a new
// MachineVersion and applies only while State.MachineVersion is that or later; the state moves to a
// version when all voters know it. Texts that are stored (reasons, causes, events, answers) are
// part of the rules. TestGolden fails if a rule changes without a new version.
package fsm
