package pmi

import (
	"crypto/sha256"
	"fmt"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Offer returns the PMI settings for the keeper of a rank, or nil for no PMI. Unless the world has
// chosen, PMI is offered to programs that link MPI, in worlds with several ranks and no mpirun. A
// stored order may lack RelaysPmi, and the other ranks of its attempt then have no PMI either.
func Offer(order *musterv1.SpawnOrder) *keeper.MPI {
	exec := order.GetExec()
	ifLinked := exec.Mpi == nil && order.GetWorldSize() > 1 && !exec.GetMpirun()
	isWanted := ifLinked || exec.GetMpi()
	if !order.GetRelaysPmi() || !isWanted {
		return nil
	}
	attemptHash := sha256.Sum256(fmt.Appendln(nil,
		order.GetClusterId(), order.GetProc().GetWorld(), order.GetGeneration(), order.GetCreated(), order.GetAttempt()))
	return &keeper.MPI{
		IfLinked: ifLinked,
		Rank:     order.GetProc().GetRank(),
		Size:     order.GetWorldSize(),
		Name:     fmt.Sprintf("muster_%x", attemptHash[:8]),
	}
}

// Relay connects the keeper of a run to the exchange of its attempt, until ended is called.
func (h *Host) Relay(rank *client.Rank, program machine.Program) (ended func()) {
	if !rank.Order.GetRelaysPmi() {
		return func() {}
	}
	run := &pmiRun{
		of:      machine.GenerationOf(rank.Order),
		attempt: rank.Order.GetAttempt(),
		rank:    rank.Order.GetProc().GetRank(),
		number:  rank.Number,
		order:   program.OrderPMI,
		wake:    rank.WakePMI,
	}
	program.OnPMI(func(news keeper.PMINews) { h.update(run, news) })
	return func() { h.ended(run) }
}
