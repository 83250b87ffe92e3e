// Package node assembles a Muster server from raftnode, fsm, system, transport and metrics.
//
// The caller provides the listener and the dialer, so that a node can serve a TCP port, share a
// process with others, or run in a test without a network.
package node
