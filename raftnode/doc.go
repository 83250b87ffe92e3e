// Package raftnode runs one Raft node. It replicates a state machine and yields leadership terms.
//
// A node first finds out whether its cluster exists. So a node whose disk was lost neither votes
// under its old name nor creates a second cluster. With Config.Join it asks the leader to add it.
// A node on a copy of another server's data directory stays out of the cluster.
//
// When Raft elects the node and its TermStart entry has been applied, Node.Terms yields a Term. Its
// context ends with the leadership. Term.Propose applies commands, and sends many in one log entry
// (group commit). Term.ReadBarrier followed by Node.Read is a linearizable read. Every entry
// carries the Raft term in which it was sealed. The state machine drops an entry that reaches the
// log in another term, so that no decision of an earlier leadership takes effect in a later one.
//
// The Raft library has faults that would lose writes. README.md lists them with their
// workarounds, and search_test.go looks for more. disksearch_test.go does so for damaged files.
//
// The package has these goroutines:
//
//   - run starts the node, and then publishes and ends its terms.
//   - seal builds and sends the entries of a Term.
//   - One goroutine per entry in flight waits for its outcomes.
//   - At most one per Term proves leadership for all readers.
//   - failover detects a crashed or silent leader before Raft's timers do.
//   - compareDigests finds nodes whose states diverge.
//   - runAutopilot checks the health of the servers during a Term, and adjusts their votes.
//   - takeSnapshots triggers snapshots by the size of the log, and reclaimSpace by that of the
//     free space.
//   - scrub rereads the files, and watchFiles replaces damaged ones.
//   - resolveDoubt and finishRepair bring back a node that has started after damage.
//
// Raft applies entries on a goroutine of its own, under the lock that Node.Read shares.
package raftnode
