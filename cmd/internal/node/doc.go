// Package node assembles a Muster server from raftnode, fsm, system, transport and metrics.
//
// The caller provides the listener and the dialer, so that a node can serve a TCP port, share a
// process with others, or run in a test without a network. Local is a cluster of such nodes
// on loopback.
//
// No other package assembles a server. It imports none of cli, launch and agent.
package node
