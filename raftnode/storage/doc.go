// Package storage keeps in one data directory what a Raft node needs after a restart: its identity,
// its term and vote, its log, and its snapshots. It also watches the disk, so that a node whose
// disk hangs or refuses writes stops leading and voting.
//
//	node.json    the identity, with a doubt or a repair; node.bak is a copy    identity.go
//	             and the servers that may have a vote                          electorate.go
//	raft.db      term and vote and, with the store boltdb, the log             bolt.go, ballot.go
//	wal/         the log with the store wal                                    wal.go
//	log-end      how far log, term and vote have got                           logend.go
//	snapshots/   the two newest snapshots                                      descriptions.go
//
// No file is trusted without a check. These files describe what happens after damage:
//
//	inspect.go   a start finds the files sound, in doubt, or damaged
//	covered.go   it drops damaged entries that a snapshot covers
//	doubt.go     a node that may have lost its last write restricts its votes
//	scrub.go     a running node rereads its files
//	rewrite.go   it replaces damaged files from its memory
//	repair.go    a node that cannot start sets its files aside, and becomes a new server
package storage
