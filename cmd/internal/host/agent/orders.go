package agent

import (
	"errors"
	"syscall"
	"time"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Package transport/client calls these methods for the orders of the cluster: see doc.go.

// Accept chooses the port of rank 0, and keeps the order for a later agent.
func (a *Agent) Accept(rank *client.Rank) error {
	a.ordered.Store(true)
	// The host will get no WorldEnded for earlier generations of this world, so release their ports
	// here. The release is deferred, so that the new generation gets a different port.
	defer a.cfg.Ports.ReleaseOthers(machine.GenerationOf(rank.Order))
	a.uploads.Use(rank.Number, rank.Order)
	// The other hosts start their ranks once this one has named a port. After that a world without a
	// restart policy cannot move, so look for a fault now.
	hasPort := rank.Order.GetMasterPort() != 0 || a.cfg.Ports.Has(machine.GenerationOf(rank.Order), rank.Order.GetAttempt())
	if !hasPort && rank.Order.GetPlaces() > 1 && !a.isClosed() {
		if err := a.probe(); err != nil {
			return a.blameHost(rank, err)
		}
	}
	if rank.Order.GetExec() != nil && rank.Order.GetMasterPort() == 0 {
		port, err := kindOf(rank.Order).takePort(a.cfg.Ports, rank.Order)
		if err != nil {
			return a.blameHost(rank, err)
		}
		rank.Order.MasterPort = port
	} else if rank.Order.GetProc().GetRank() == 0 {
		a.cfg.Ports.Hold(machine.GenerationOf(rank.Order), rank.Order.GetAttempt(), rank.Order.GetMasterPort())
	}
	if err := a.cfg.State.Keep(rank); err != nil {
		return a.blameHost(rank, err)
	}
	return nil
}

// Forget drops the order, since the cluster knows how the rank ended.
func (a *Agent) Forget(rank *client.Rank) {
	if a.survivors.postponeForget(rank.Number) { // some of its processes have outlived SIGKILL
		return
	}
	a.uploads.Release(rank.Number)
	a.cfg.State.Forget(rank.Number)
}

// Spawn starts a rank's program.
func (a *Agent) Spawn(rank *client.Rank) {
	if a.isClosed() {
		return
	}
	a.watermark.Repair(rank, rank.JoinNumber())
	if a.watermark.MayHaveRun(rank) { // before a reboot; an order must never run twice
		rank.Exited(lostWithBoot())
		return
	}
	if exit := a.withoutEnvironment(rank); exit != nil {
		rank.Exited(exit)
		return
	}
	a.warnOfTooFewProcessors(rank)
	err := a.start(rank)
	if err == nil {
		return
	}
	a.releaseCPUs(rank.Number)
	if !errors.Is(err, errShuttingDown) {
		a.cannotStart(rank, err)
	}
}

// Resume takes over a program from an earlier agent.
func (a *Agent) Resume(rank *client.Rank) (found bool) {
	a.cfg.Ports.ReleaseOthers(machine.GenerationOf(rank.Order)) // see Accept
	a.uploads.Use(rank.Number, rank.Order)
	a.cfg.Ports.Hold(machine.GenerationOf(rank.Order), rank.Order.GetAttempt(), rank.Order.GetMasterPort())
	program := a.adopted[rank.Number]
	if program == nil && rank.Number <= a.lastOfEarlierBoot {
		rank.Exited(lostWithBoot())
		return true
	}
	if program == nil {
		return false
	}
	if program.Running() {
		rank.Started()
	}
	a.logOf(rank).Info("rank goes on")
	a.watch(rank, program)
	return true
}

// StopRank asks a program to exit. A reserved host may run under a system such as Slurm, which
// signals all processes of a job on all its hosts. The order may arrive before that signal, so such
// a host calls Stop, which allows a moment for that signal, instead of StopNow.
func (a *Agent) StopRank(rank *client.Rank, timeout time.Duration, reason string) {
	one := a.run(rank.Number)
	if one == nil {
		return
	}
	a.logOf(rank).Info("rank is asked to end", "timeout", timeout, "reason", reason)
	hasOutputFile := rank.Order.GetLogFile() != "" || rank.Order.GetErrorFile() != ""
	if hasOutputFile {
		one.program.Explain(reason) // becomes the last line of that file
	}
	one.kind().announceStop(one, reason)
	if a.cfg.isReserved() {
		one.program.Stop(timeout, "") // the cluster knows why
	} else {
		one.program.StopNow(timeout)
		go a.expectEnd(one, timeout+dyingTime) // reports processes that outlive SIGKILL
	}
}

// SignalRank sends a program a signal.
func (a *Agent) SignalRank(rank *client.Rank, signal syscall.Signal) {
	if one := a.run(rank.Number); one != nil {
		one.kind().signal(one, signal)
	}
}

// SignalScope implements client.ScopeHandler.
func (a *Agent) SignalScope(rank *client.Rank, signal syscall.Signal, scope musterv1.SignalScope) {
	if one := a.run(rank.Number); one != nil {
		one.kind().signalScope(one, signal, scope)
	}
}

// PMIReports implements client.PMIHandler.
func (a *Agent) PMIReports(newSession bool) []*musterv1.PMIReport { return a.pmi.Reports(newSession) }

// PMIReply implements client.PMIHandler.
func (a *Agent) PMIReply(r *musterv1.PMIReply) { a.pmi.Receive(r) }
