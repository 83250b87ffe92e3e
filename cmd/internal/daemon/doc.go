// Package daemon has what a long-running process owes its surroundings: the handling of signals,
// the duties of a container's first process, notifications for systemd, and the tuning of the
// garbage collector, the threads and the timer slack.
//
// It changes settings of the whole process, so only cli and launch call it. It imports no other
// package of Muster.
package daemon
