package agent

import (
	"cmp"
	"context"
	"errors"
	"time"

	"muster/transport/client"
)

// An agent that ends refuses new ranks, and stops its programs. While it is still a member, it then
// reports their exits and leaves. Last it deletes their orders, unless the next agent needs them.
//
// The cluster gives the ranks and GPUs of a host away as soon as it has left. So a start that is in
// progress, for example on a slow disk, is either abandoned or awaited: see delayShutdown.

// errShuttingDown ends a start. The agent reports no exit, since its leave ends the run.
var errShuttingDown = errors.New("the agent is shutting down")

// stoppedByAgent is the failure of a program that the agent has stopped without an order.
const stoppedByAgent = "the agent of its host was stopped"

// leaveTimeout bounds the report of the last exits, the leave, and several short queries.
const leaveTimeout = 3 * time.Second

// leave asks the programs to end, reports their exits, and leaves the pool.
func (a *Agent) leave(hurry <-chan struct{}, m *client.Member) {
	a.refuse()
	a.stepAside(m) // asks the cluster to place no further ranks here
	a.log.Info("leaving")
	a.stopAll(hurry)
	reportCtx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	flushErr := m.FlushExits(reportCtx)
	if flushErr != nil {
		a.log.Warn("reporting how programs ended failed", "error", flushErr)
	}
	if err := a.output.SendTails(reportCtx, m); err != nil {
		a.log.Warn("sending the last output to the servers failed", "error", err)
	}
	leaveCtx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	if err := m.Leave(leaveCtx); err != nil {
		a.log.Warn("leaving failed: this host is lost at the end of its lease", "error", err)
		a.owesExits = flushErr != nil
	}
}

// Stop asks all programs to end, without an order of the cluster.
func (a *Agent) Stop() {
	for _, one := range a.all() {
		a.stop(one)
	}
}

func (a *Agent) stop(one *run) {
	one.program.Stop(cmp.Or(a.cfg.Grace, one.grace), stoppedByAgent)
}

// stopAll calls Stop and waits until the programs have ended. The caller has called refuse.
func (a *Agent) stopAll(hurry <-chan struct{}) {
	a.Stop()
	a.awaitPrograms(hurry)
	a.starting.Wait()
	a.awaitPrograms(hurry) // watch has stopped the runs that these starts have added
}

// awaitPrograms waits for the current runs. It kills their programs when hurry is closed.
func (a *Agent) awaitPrograms(hurry <-chan struct{}) {
	for _, one := range a.all() {
		select {
		case <-one.done:
		case <-hurry:
			one.program.Kill()
			<-one.done
		}
	}
}

// refuse makes the agent start no further ranks.
func (a *Agent) refuse() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
}

// delayShutdown abandons the start if the agent is ending. Otherwise stopAll waits for the start.
func (s *rankStart) delayShutdown() error {
	a := s.agent
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return errShuttingDown
	}
	a.starting.Add(1)
	s.delaysShutdown = true
	return nil
}

func (s *rankStart) allowShutdown() {
	if s.delaysShutdown {
		s.agent.starting.Done()
	}
}

func (a *Agent) isClosed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.closed
}

// close ends all programs after the membership is over, and releases their containers and ports. It
// deletes their orders, unless the next agent must report their exits.
func (a *Agent) close(hurry <-chan struct{}) {
	a.refuse()
	a.standbys.dismiss(func(*standby) bool { return true })
	a.stopAll(hurry)
	a.running.Go(a.images.Close)
	a.awaitChores()
	a.cfg.Ports.ReleaseAll()
	a.cfg.State.RemoveTemp()
	if a.owesExits {
		return
	}
	orders, _ := a.cfg.State.Orders()
	for _, order := range orders { // the cluster does not want to know how these ended
		a.cfg.State.Forget(order.GetId())
		a.cfg.Output.Close(order.GetSpawn().GetProc().GetWorld())
	}
}

// awaitChores waits for the agent's goroutines after its programs have ended. A resumable agent
// gives up after probeTimeout, so that a dead mount cannot hold up the machine's shutdown. Other
// agents, such as `muster run`, wait without limit, since they may have output to pass on.
func (a *Agent) awaitChores() {
	if !a.cfg.isResumable() {
		a.running.Wait()
		return
	}
	done := make(chan struct{})
	go func() {
		a.running.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(probeTimeout):
		a.log.Warn("leaving without waiting for a file system that does not answer")
	}
}
