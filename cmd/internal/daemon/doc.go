// Package daemon has what a long-running process owes its surroundings: the handling of signals,
// the duties of a container's first process, notifications for systemd, and the tuning of the
// garbage collector and the timer slack.
//
// It changes settings of the whole process, so only commands call it. It imports none of cli,
// launch and node.
package daemon
