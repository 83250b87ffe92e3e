package system

import (
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// PMI applies the report of a host that this session speaks for. send must not block.
func (s *Session) PMI(r *musterv1.PMIReport, send func(*musterv1.PMIReply)) { s.l.pmi.Report(r, send) }

// pmiState implements pmi.State. Each call holds the lock of the state only briefly.
type pmiState struct{ l *leadership }

func (p pmiState) PMIAttempt(generation uint64) (a fsm.PMIAttempt, exists bool) {
	p.l.state.Read(func(s *fsm.State) { a, exists = s.PMIAttempt(generation) })
	return a, exists
}

func (p pmiState) PMIRun(generation uint64, rank uint32) (run fsm.PMIRun) {
	p.l.state.Read(func(s *fsm.State) { run = s.PMIRun(generation, rank) })
	return run
}

func (p pmiState) Attached(host *musterv1.ProcRef) bool { return p.l.sessions.Caller(host) != nil }
