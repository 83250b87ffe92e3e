package rpcstatus

// PurposeKey is metadata that says why a client makes a call. Servers ignore a value that they do
// not know.
const PurposeKey = "muster-purpose"

const (
	// PurposeCancel marks the reads by which a command finds the jobs to cancel. They queue apart
	// from the caller's other reads, which may be the flood that the cancel is meant to end.
	PurposeCancel = "cancel"
	// PurposeWait marks the calls of a command whose job would end with it. A new cluster that waits
	// for a restore refuses them with REASON_RESTORING, and does not answer that the job is unknown.
	PurposeWait = "wait"
)
