// Package execs relays the commands of `muster exec` between their callers and the sessions of
// hosts, on the leader.
//
// A Call is the stream of one caller. It runs one command, or one for each rank, each on a
// goroutine that passes frames in both directions. A Session is the side of one host. It numbers
// its own commands, so a host cannot name the command of another one.
//
// Credits go from end to end: the relay only passes them on, and checks that neither side sends
// more than it may. So it holds a bounded number of frames, and a side that stops reading blocks
// only its own commands. Nothing is stored or repeated. A command ends with its call or its
// session, and both end with the leadership term.
package execs
