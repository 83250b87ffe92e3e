// Package execs relays the commands of `muster exec` between their callers and the sessions of
// hosts, on the leader.
//
// A Call is the stream of one caller. It runs one command, or one for each rank, each on a
// goroutine that passes frames in both directions. A Session is the side of one host. It numbers
// its own commands, so a host cannot name the command of another one.
//
// Credits go from end to end: the relay only passes them on, and checks that neither side sends
// more than it may. So it holds a bounded number of frames, and a side that stops reading blocks
// only its own commands. Such a command ends with its call or its session, and both end with the
// leadership term. That is the way of mpirun's launches, and of callers that cannot resume.
//
// All other commands can resume: see Resumable. Their caller and host keep all state, and each
// calls whoever leads. Links pairs the two calls and passes on segments without reading them. The
// host's call has a connection apart from its session, so no report or order waits behind data.
// The leader and the host both limit the window of such a stream, and the smaller one applies.
//
// Each end waits a minute for the other. If the caller holds a lease, the command lasts as long as
// that instead (system/internal/leases).
//
// A host starts such a command only at the first segment of its caller, who by then has its key. A
// caller without a key may therefore ask again, and one with a key never does: nothing runs twice.
package execs
