package fsm

const (
	// Before, the state did not note that a batch job could not write its output file.
	batchOutputErrorsAreNoted = version5
)
