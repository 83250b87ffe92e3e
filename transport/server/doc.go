// Package server serves the gRPC API on a node. It checks the form of requests, passes them to the
// system, and turns outcomes into responses.
//
// Each call is identified before its body is read, and authorized before its handler runs
// (caller.go). Reads authorize again under the lock of the state, and commands when they are
// applied. Each answer loses what the caller may not read of private jobs (private.go), and
// advises a batch job in the terms of sbatch (advice.go).
//
// Callers and rules that are too old get only the methods that an upgrade needs (version.go).
//
// Calls of users wait for their turn in one fair queue (admission.go).
//
// A follower forwards calls that need the leader, one hop at most (forward.go); a session gets a
// redirect instead. Errors are built from the reasons of the state machine and the sentinel errors
// of the system (errors.go). The health service reports "muster.v1.leader" while this node leads
// with a published term, and "" while the node is part of its cluster.
//
// gRPC bounds the memory of a single call, but not that of all calls together. This package
// therefore follows the HTTP/2 frames of each connection to count requests that have not arrived
// completely (conn.go), and counts responses until they are written (codec.go). When clients use
// too much memory in either way, the connection that uses the most is closed (budget.go).
package server
