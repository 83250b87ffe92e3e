package simulation

import (
	"context"
	"errors"
	"os"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
)

// keeperHold is the machine.Program of a rankKeeper.
type keeperHold struct {
	keeper  *rankKeeper
	machine *agentMachine
	adopted keeper.Status
	open    context.Context // ends with Close, and with the agent
	close   func()
}

func (m *agentMachine) hold(k *rankKeeper) *keeperHold {
	open, cancel := context.WithCancel(m.process.alive)
	count := func(agents int) {
		k.mu.Lock()
		k.agents += agents
		k.changed.Broadcast()
		k.mu.Unlock()
		k.order(keeperOrder{})
	}
	count(1)
	hold := &keeperHold{keeper: k, machine: m, adopted: k.current(), open: open, close: sync.OnceFunc(func() {
		cancel()
		count(-1)
	})}
	m.process.atEnd(hold.close)
	return hold
}

func (p *keeperHold) Running() bool { return p.adopted.Started && !p.adopted.Ended }
func (p *keeperHold) Kept() bool    { return !p.keeper.hasEnded() }
func (p *keeperHold) Close()        { p.close() }

func (p *keeperHold) Wait(started func()) (keeper.Status, error) {
	for seen := (keeper.Status{}); ; {
		status, killed := p.next(seen)
		if !p.keeper.host.paused.pass(p.open, nil) {
			return status, os.ErrClosed
		}
		if status.Started && !seen.Started && started != nil {
			started()
		}
		if seen = status; status.Ended {
			return status, nil
		}
		if killed {
			return keeper.Status{Ended: true, Signal: uint32(syscall.SIGKILL), Failure: "its keeper was killed", HostFault: true}, nil
		}
	}
}

// next waits for another status, for the end of the keeper, or for Close.
func (p *keeperHold) next(seen keeper.Status) (status keeper.Status, ended bool) {
	k := p.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.status == seen && !k.hasEnded() && p.open.Err() == nil {
		k.changed.Wait()
	}
	return k.status, k.hasEnded()
}

func (p *keeperHold) order(o keeperOrder) {
	if p.keeper.host.paused.pass(p.open, nil) {
		p.keeper.order(o)
	}
}

func (p *keeperHold) Stop(grace time.Duration, reason string) {
	p.order(keeperOrder{stop: true, grace: max(grace, 0), delay: askDelay, reason: reason})
}

func (p *keeperHold) StopNow(grace time.Duration) {
	p.order(keeperOrder{stop: true, grace: max(grace, 0)})
}

func (p *keeperHold) Kill()                   { p.Stop(0, "") }
func (p *keeperHold) Signal(s syscall.Signal) { p.order(keeperOrder{signal: s}) }
func (p *keeperHold) Warn(s syscall.Signal)   { p.Signal(s) }

func (p *keeperHold) Spec() (keeper.Spec, error) { return p.keeper.spec, nil }
func (p *keeperHold) Hangs() string              { return p.keeper.current().Hangs }
func (*keeperHold) Usage() keeper.Usage          { return keeper.Usage{Memory: processMemory} }

// A program has no control group, no log file, no children and no PMI. Exec acts its guests.

func (*keeperHold) Group() *keeper.Group         { return nil }
func (*keeperHold) Explain(string)               {}
func (*keeperHold) OnLogFileError(func(string))  {}
func (*keeperHold) IsParentOf(int) bool          { return false }
func (*keeperHold) OnPMI(func(keeper.PMINews))   {}
func (*keeperHold) OrderPMI(keeper.PMIOrder)     {}
func (*keeperHold) Beside() (keeper.Spec, error) { return keeper.Spec{}, errors.ErrUnsupported }

// stray is the machine.Stray of a rankKeeper.
type stray struct {
	keeper *rankKeeper
	finder *process
}

func (s stray) Describe() keeper.Found {
	found := keeper.Found{Pid: s.keeper.pid, Dir: s.keeper.spec.Dir}
	if status := s.keeper.current(); status.Started || status.Hangs != "" {
		found.Claim = s.keeper.spec.Claim
	}
	if s.keeper.dirRemoved.Load() {
		found.Dir, found.RemovedDir = "", found.Dir
	}
	return found
}

func (s stray) Running() bool  { return !s.keeper.hasEnded() }
func (s stray) HasAgent() bool { return s.keeper.hasAgent() }

func (s stray) Dismiss() {
	if k := s.keeper; s.finder.alive.Err() == nil && s.Describe().Claim != "" {
		k.host.cluster.record.Reach(strayDismissed, k.host.name)
		k.order(keeperOrder{stop: true, grace: k.spec.Grace, delay: askDelay, reason: "another agent has replaced its own"})
	}
}
