package agent

import (
	"slices"

	"muster/cmd/internal/host/hardware"
	musterv1 "muster/proto/muster/v1"
)

// features lists the abilities of this agent that the agents of some earlier release lack, sorted.
// A feature is never removed. The page on compatibility lists them.
var features = []string{
	"collectives",  // it knows Exec.WatchCollectives
	"environment",  // it knows SpawnOrder.Environment
	"error-file",   // it knows SpawnOrder.ErrorFile
	featureExec,    // it runs commands beside ranks; see Agent.offer
	"fencing",      // it acts on an order only while its lease is valid by its own clock
	"gpus",         // it knows SpawnOrder.OnlyDevices, and the ranks of a place may share their devices
	"jax",          // it knows Exec.Jax
	"log-file",     // it knows SpawnOrder.LogFile
	featureMpirun,  // it knows Exec.Mpirun and ExecSpawn.Launch
	"no-torchrun",  // it knows Exec.NoTorchrun
	"notices",      // it passes Notices on to programs, and reports the end of their saves
	"pmi",          // it knows Exec.Mpi
	"prefetch",     // it knows Notices.Prefetch
	"private",      // it knows SpawnOrder.Private
	"resume",       // it knows ExecSpawn.Claim
	"script",       // it knows Exec.Script
	"signal-group", // it knows Exec.SignalTo
	featureSrun,    // it lets srun visit batch jobs; see Agent.offer
	featureSSH,     // it knows ExecSpawn.Ssh; see Agent.offer
	"standby",      // it knows Exec.Standby
	featureSteps,   // it knows Exec.Steps
	"ulimits",      // it knows SpawnOrder.Ulimits
	"upload",       // it gives programs a copy of SpawnOrder.Upload
}

// offer returns Config.Offer with the capacity of the machine and the features of this agent.
func (a *Agent) offer() *musterv1.HostSpec {
	offer := hardware.WithCapacity(a.cfg.Offer)
	offer.Features = slices.Concat(features, offer.Features, a.users.features())
	if !a.cfg.AllowExec {
		needsExec := func(f string) bool { return f == featureExec || f == featureSSH || f == featureSrun }
		offer.Features = slices.DeleteFunc(offer.Features, needsExec)
	}
	if a.pausesRuns() {
		offer.Features = append(offer.Features, featurePause)
	}
	if a.groups != nil { // runs get control groups
		offer.Features = append(offer.Features, featureLimits)
	}
	if a.images.Lack() == nil { // nothing is missing to run images
		offer.Features = append(offer.Features, featureImage)
	}
	if a.fence != nil {
		offer.Features = append(offer.Features, featureGPUFence, featureWorldFence)
	}
	slices.Sort(offer.Features)
	return offer
}
