package keeper

import "syscall"

// An agent that has lost its state directory finds the keepers of its host by their open files in
// /proc. In all releases, a keeper with a Spec.Dir holds its FIFO open until its program has ended.
// A keeper also stores its Spec.Claim in a file in memory, which is called ownerFileName.

const (
	ownerFileName = "muster-claim"
	// dismissSignal makes a keeper stop its program. It is the last real-time signal, since schedulers
	// and people send the usual signals to all processes of a job. Keepers of older releases ignore
	// it.
	dismissSignal = syscall.Signal(64)
)
