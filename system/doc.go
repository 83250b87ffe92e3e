// Package system implements what the leader does: it serves client requests and, once per
// leadership term, keeps cluster time, batches reports, watches deadlines, runs the scheduler,
// delivers orders, posts events to receivers, and relays posts and addresses between members.
//
// Every node has a System. While this node leads, the System publishes a leadership value, which
// serves requests and sessions. Without one they fail with ErrNotLeading. When the term ends,
// everything that belongs to it is cancelled and dropped, so there is nothing to reset.
//
// If the state needed by a term cannot be built, the node resigns. After three such terms in a row
// the leader stays, serves reads only and keeps retrying: see ErrUnbuilt.
//
// A term under the rules of a release that is too old only registers servers: see old_rules.go.
//
// The package only proposes log entries: client requests as received, observations of the leader
// such as expired deadlines, and plans of the scheduler. The state machine decides their outcome.
//
// The interfaces that this package needs from its surroundings are in ports.go.
package system
