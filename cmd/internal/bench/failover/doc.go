// Package failover measures what a leader change costs. It runs three servers with synchronous
// writes, a client that writes all the time, hosts and members. Then it kills, pauses, disconnects
// or replaces the leader, trial after trial.
//
// The result is the pause that the client sees, and the number of things that must never happen:
// a healthy member that expires, a request or an order that is lost or executed twice.
//
// It disturbs only the servers that it has started. For a partition it makes network namespaces of
// its own, which needs root.
package failover
