package keeper

import "syscall"

// An agent that has lost its state directory finds the keepers of its host by their open files in
// /proc. Each keeper with a Spec.Dir holds its FIFO open until its program has ended, and so do
// those of older releases. Beside it, a keeper holds its Spec.Claim in a file in memory.

const (
	ownerFileName = "muster-claim"
	// dismissSignal is the last real-time signal. Schedulers and people send the usual ones to all
	// processes of a job. Keepers of older releases ignore it, as all Go programs do.
	dismissSignal = syscall.Signal(64)
)
