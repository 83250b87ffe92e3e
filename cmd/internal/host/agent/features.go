package agent

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// features are what this agent does and that of some release does not, sorted. A feature is never
// removed. The page on compatibility lists them.
var features = []string{
	"environment",  // it knows SpawnOrder.Environment
	featureExec,    // it runs commands beside ranks; see Agent.withExec
	"fencing",      // it acts on an order only while its lease is valid by its own clock
	"gpus",         // it knows SpawnOrder.OnlyDevices, and the ranks of a place may share their devices
	featureJAX,     // it knows Exec.Jax
	featureMpirun,  // it knows Exec.Mpirun and ExecSpawn.Launch
	"notices",      // it passes Notices on to programs, and reports the end of their saves
	"pmi",          // it knows Exec.Mpi
	"signal-group", // it knows Exec.SignalTo
	"standby",      // it knows Exec.Standby
	"upload",       // it gives programs a copy of SpawnOrder.Upload
}

// withFeatures returns a copy of an offer that declares the features of this agent.
func withFeatures(offer *musterv1.HostSpec) *musterv1.HostSpec {
	declared := &musterv1.HostSpec{Features: features}
	proto.Merge(declared, offer)
	return declared
}
