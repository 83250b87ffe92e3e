// Package archives keeps the content of uploaded directories on the servers, outside the Raft log.
//
// The state has a record of each archive, and each server has a copy in its Store. A copy is named
// by its hash and never changes, so the servers need no agreement on it. Any server receives an
// upload (write.go). The leader then waits until a majority of the voters has fetched it, and only
// then proposes its record (commit.go).
//
// Each server regularly compares its copies with the records (upkeep.go). It fetches missing ones,
// replaces damaged ones (read.go), and deletes those without a record. The leader counts the
// copies, for alarms and before it removes a server (census.go).
package archives
