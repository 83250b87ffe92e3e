package fsm

const (
	// Before, only a stall got a verdict, and the cause of a later failure did not mention it.
	verdictsPrecedeTimeouts = version5
)
