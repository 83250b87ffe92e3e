// Package peer identifies the process at the other end of a Unix socket. It is separate from
// package proc because it imports net, which a keeper must not link.
package peer
