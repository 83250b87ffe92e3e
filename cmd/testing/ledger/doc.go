// Package ledger checks Raft's invariants at the disks of a simulated cluster. The searches of Raft
// and of disks share it with the simulation. Its caller guards a ledger and all its disks with one
// mutex.
//
// All entries that were ever stored form a tree, in which each points to the one before it. A log
// is a path from the root, so its last entry identifies it. The ledger builds that tree from the
// writes of the disks, and derives from them alone who was elected and what is committed. It then
// compares what the nodes do. Its checks are:
//
//	term      a stored term never goes back
//	vote      a server has one vote in a term, for a log that is at least as new as its own
//	leader    a term has one leader, with the votes of a majority and all committed entries
//	author    only that leader creates entries of the term
//	log       equal index and term mean equal logs, and no log has a gap
//	deletion  a server deletes only what its snapshot has, or what its leader lacks
//	commit    an entry counts as committed only after a majority has stored it, and then for ever
//	snapshot  a snapshot has the members of its last entry
package ledger
