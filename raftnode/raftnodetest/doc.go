// Package raftnodetest lets nodes and their clients run in memory, for tests. It has their storage,
// and a network whose links can fail. Everything works inside a testing/synctest bubble, where
// timeouts take no time. The timers of gRPC's bufconn sometimes crash the race detector there.
package raftnodetest
