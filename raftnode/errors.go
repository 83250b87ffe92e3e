package raftnode

import "errors"

// Kinds of errors, for errors.Is. One error may be of several kinds.
var (
	// ErrNotLeader: this node does not lead, or no longer. Node.Leader returns the leader.
	ErrNotLeader = errors.New("not the leader")
	// ErrNotApplied: the command has not been applied and never will be. Any node may retry it.
	ErrNotApplied = errors.New("not applied")
	// ErrOutcomeUnknown: the command may have been applied. Retry only with the same request id.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrUnknownNode: this node knows no other one of that name.
	ErrUnknownNode = errors.New("the node is not in the list of peers")
	// ErrFull: too many commands wait.
	ErrFull = errors.New("too many requests wait")
	// ErrTooLarge: the command is larger than an entry may be.
	ErrTooLarge = errors.New("command too large")
	// ErrNotServing: the node is starting or stopping, waits for `muster cluster rejoin`, or has
	// parked. Status has the details.
	ErrNotServing = errors.New("node is not serving")
)
