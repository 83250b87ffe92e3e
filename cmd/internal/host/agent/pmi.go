package agent

import (
	"crypto/sha256"
	"fmt"

	"muster/cmd/internal/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// mpiOf returns how the keeper of a rank offers PMI; nil if it does not. An older leader would end
// a session that reports keys. A single rank runs correctly without PMI.
func mpiOf(order *musterv1.SpawnOrder) *keeper.MPI {
	exec := order.GetExec()
	ifLinked := exec.Mpi == nil && order.GetWorldSize() > 1 && !exec.GetMpirun()
	if !order.GetRelaysPmi() || !ifLinked && !exec.GetMpi() {
		return nil
	}
	attempt := sha256.Sum256(fmt.Appendln(nil,
		order.GetClusterId(), order.GetProc().GetWorld(), order.GetGeneration(), order.GetCreated(), order.GetAttempt()))
	return &keeper.MPI{IfLinked: ifLinked, Rank: order.GetProc().GetRank(), Size: order.GetWorldSize(), Name: fmt.Sprintf("muster_%x", attempt[:8])}
}

// relayPMI connects the keeper of a run to the exchange of its attempt, until ended is called.
func (a *Agent) relayPMI(rank *client.Rank, program Program) (ended func()) {
	local, ok := program.(*keeper.Program)
	if !ok || !rank.Order.GetRelaysPmi() {
		return func() {}
	}
	run := &pmiRun{
		of: generationOf(rank), attempt: rank.Order.GetAttempt(), rank: rank.Order.GetProc().GetRank(), number: rank.Number,
		order: local.OrderPMI, wake: rank.WakePMI,
	}
	local.OnPMI(func(news keeper.PMINews) { a.pmi.update(run, news) })
	return func() { a.pmi.ended(run) }
}

// PMIReports implements client.PMIHandler.
func (a *Agent) PMIReports(newSession bool) []*musterv1.PMIReport { return a.pmi.reports(newSession) }

// PMIReply implements client.PMIHandler.
func (a *Agent) PMIReply(r *musterv1.PMIReply) { a.pmi.receive(r) }
