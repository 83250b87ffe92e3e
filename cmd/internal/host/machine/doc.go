// Package machine is the operating system as an agent uses it: keepers, files, ports and accounts.
//
// The simulation runs the real agent on a fake implementation of Machine. Local is the
// only other implementation. machine.go and program.go have the interfaces, and the files local*.go
// and disk*.go implement them. Ports works on any Machine.
//
// These parts of a host bypass Machine, so the simulation replaces them elsewhere or omits them:
//
//	part              handled by
//	logs              package logs, behind the interface logs.Output
//	stacks            package stacks; a simulated program has no processes
//	GPUs              package gpu, unless agent.Config.NoGPUMonitor is set
//	control groups    package cgroup, if agent.Config.Confinement enables them
//	scratch           package scratch, unless agent.Config.NoScratch is set
//	images            package images, behind the interface images.Engine
//	other users       Accounts, and the directories of statedir.Dir.Share
//	muster exec       package agent; a simulated Program runs such commands itself
//
// The agent also runs the --check, finds its address and creates temporary directories directly.
// The same holds for its test of whether a script lies on a noexec mount.
package machine
