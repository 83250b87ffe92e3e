// Package rankenv computes the variables of a rank's program.
//
// Build has their precedence. inherit.go lists those of the agent that a rank must not get, and
// torchrun.go those that --no-torchrun leaves out. secrets.go keeps secret values out of the texts
// that go to the cluster. slurm.go adapts the variables of an agent that runs under Slurm.
package rankenv
