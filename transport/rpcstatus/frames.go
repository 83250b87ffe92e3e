package rpcstatus

import "time"

// A leader sends a frame on each quiet connection, so that its clients notice when it hangs. With
// thousands of connections that is most of its work, so it sends fewer to clients that allow it.

const (
	// PatientKey is metadata of a session. It states that the client waits for FrameInterval. With
	// the value VeryPatient, it waits for LongFrameInterval.
	PatientKey, VeryPatient = "muster-patient", "2"
	// SuccessorKey is metadata of a session that may meet an election. It has a Raft term,
	// a space, and the milliseconds that the server may wait for a leader of at least that term.
	SuccessorKey = "muster-successor"

	// MinFrameInterval is the longest time without a message for all other clients.
	MinFrameInterval = 250 * time.Millisecond
	// maxFrameInterval leaves one frame between two reports at their default interval.
	maxFrameInterval = 5 * MinFrameInterval
	// maxLongFrameInterval lets a client notice a hang in a third of 20 s, its least margin.
	maxLongFrameInterval = 12 * MinFrameInterval
)

// FrameInterval returns the longest time without a message on a connection whose sessions are all
// patient. It follows from the time for their return that the last frame has announced, which grows
// with the fleet. Clients and servers of all releases must agree on it.
func FrameInterval(returnWithin time.Duration) time.Duration {
	return min(max((2*returnWithin).Truncate(MinFrameInterval), MinFrameInterval), maxFrameInterval)
}

// LongFrameInterval is FrameInterval for sessions that are all very patient.
func LongFrameInterval(returnWithin time.Duration) time.Duration {
	return min(max((5*returnWithin).Truncate(MinFrameInterval), MinFrameInterval), maxLongFrameInterval)
}
