package client

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file has the parts of a session that only a host uses: its address, signals, starts, exits
// and samples of usage.

// SetHostAddress replaces the MemberConfig.Address of a host, whose ranks go on. The call does not
// block, and has no effect on other members.
func (m *Member) SetHostAddress(address string) error {
	if err := id.Address(address).Validate(); err != nil {
		return fmt.Errorf("set the address: %w", err)
	}
	if m.host == nil {
		return nil
	}
	m.mu.Lock()
	m.address = address
	m.mu.Unlock()
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	m.host.dropOrders() // opens another session, whose hello has the address
	return nil
}

// AddHostFeature adds a feature to the MemberConfig.Offer of a host. It takes effect as
// SetHostAddress does.
func (m *Member) AddHostFeature(feature string) {
	if m.host == nil {
		return
	}
	m.mu.Lock()
	m.offer = proto.CloneOf(cmp.Or(m.offer, m.cfg.Offer))
	m.offer.Features = slices.Compact(slices.Sorted(slices.Values(append(m.offer.Features, feature))))
	m.mu.Unlock()
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	m.host.dropOrders() // opens another session, whose hello has the features
}

func (m *Member) presentOffer() *musterv1.HostSpec {
	m.mu.Lock()
	defer m.mu.Unlock()
	return cmp.Or(m.offer, m.cfg.Offer)
}

// signal signals programs of this host at once, whatever its handler does. Without a lease it
// signals none: the leader has long reported them as missed.
func (s *session) signal(o *musterv1.RankSignal) {
	m := s.member
	if m.host == nil || !proto.Equal(o.GetHost(), m.Proc()) {
		return
	}
	answer := &musterv1.Signalled{Id: o.GetId(), Host: o.GetHost()}
	if s.mayObey() {
		answer.Orders = m.host.signal(o)
	}
	s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Signalled{Signalled: answer}})
}

// sendRanks sends which programs of a host have started and exited.
func (s *session) sendRanks() {
	h := s.member.host
	if h == nil {
		return
	}
	runs, _, _ := h.held()
	for _, r := range runs {
		sent, paused := s.runs[r.GetOrder()], h.takePause(r.GetOrder())
		hasNews := !sent.GetStarted() || sent.LogFileError != r.LogFileError || paused > 0
		if r.GetStarted() && hasNews {
			s.sendAnswer(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Started{Started: &musterv1.Started{
				Proc: r.GetProc(), Order: r.GetOrder(), Capped: r.GetCapped(), LogFileError: r.LogFileError, PausedNs: int64(paused),
			}}}, nil)
		}
	}
	s.sendAnnounced(runs)
	s.sendGPUs(runs)
	s.sendProgress(false) // after an exit it would not count
	for _, r := range runs {
		if r.GetExit() != nil && s.runs[r.GetOrder()].GetExit() == nil {
			s.sendAnswer(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Exited{
				Exited: &musterv1.Exited{Proc: r.GetProc(), Order: r.GetOrder(), Exit: r.GetExit()},
			}}, func() { h.acknowledge(r.GetOrder()) })
		}
	}
	s.setRuns(runs)
}

func (s *session) setRuns(runs []*musterv1.HeldRank) {
	s.runs = make(map[uint64]*musterv1.HeldRank, len(runs))
	for _, r := range runs {
		s.runs[r.GetOrder()] = r
	}
}
