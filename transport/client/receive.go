package client

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/version"
)

// handle handles a message of the leader. An error ends the session.
func (s *session) handle(message *musterv1.SessionResponse) error {
	switch body := message.GetBody().(type) {
	case *musterv1.SessionResponse_Welcome:
		return s.welcome(body.Welcome)
	case *musterv1.SessionResponse_Redirect:
		if s.member.client.follow(body.Redirect) {
			return errNewerLeader
		}
		return errLost
	}
	if s.leader == nil {
		return nil
	}
	switch body := message.GetBody().(type) {
	case *musterv1.SessionResponse_AckedSeq:
		s.acknowledge(body.AckedSeq)
	case *musterv1.SessionResponse_Verdicts:
		return s.verdicts(body.Verdicts)
	case *musterv1.SessionResponse_Order:
		return s.order(body.Order)
	case *musterv1.SessionResponse_AppliedAnswers:
		s.answersCommitted(body.AppliedAnswers)
	case *musterv1.SessionResponse_Post:
		s.deliver(body.Post)
	case *musterv1.SessionResponse_Receipt:
		s.member.posts.receipt(body.Receipt)
	case *musterv1.SessionResponse_WorldEnded:
		if s.member.host != nil {
			s.member.host.ended(body.WorldEnded)
		}
	case *musterv1.SessionResponse_Servers:
		s.member.client.standBy(body.Servers.GetAddresses())
	case *musterv1.SessionResponse_Settings:
		s.member.adoptSettings(body.Settings)
		s.settings = body.Settings
		s.repeatGrant()
	case *musterv1.SessionResponse_Signal:
		s.signal(body.Signal)
	case *musterv1.SessionResponse_Notices:
		if m := s.member; m.host != nil && proto.Equal(body.Notices.GetHost(), m.Proc()) {
			m.host.setNotices(body.Notices)
		}
	case *musterv1.SessionResponse_OutputQuery:
		s.query(body.OutputQuery)
	case *musterv1.SessionResponse_Exec:
		s.exec(body.Exec)
	case *musterv1.SessionResponse_Pmi:
		s.receivePMI(body.Pmi)
	case *musterv1.SessionResponse_TailsReceipt:
		if s.member.host != nil {
			s.member.host.output.receive(body.TailsReceipt)
		}
	case *musterv1.SessionResponse_Address:
		s.updateAddress(body.Address)
	}
	return nil
}

func (s *session) welcome(welcome *musterv1.Welcome) error {
	if welcome.GetMachineVersion() < version.Oldest {
		return errLost // the server was replaced since its check; the next check has the reason
	}
	m, c := s.member, s.member.client
	c.observeNumber(welcome.GetNumber())
	leader := &musterv1.LeaderHint{
		Node: welcome.GetNode(), Address: s.address, Epoch: welcome.GetEpoch(), RaftTerm: welcome.GetRaftTerm(),
	}
	if m.returnsTo(welcome) {
		c.leader.forget()
		c.number.Store(welcome.GetNumber())
	}
	if compareLeaders(leader, c.leader.newest()) < 0 {
		return errLost
	}
	c.leader.observe(leader)
	c.leader.setSuspect(s.address, false)
	s.leader = leader
	c.mayGuess.Store(true)
	if m.host != nil {
		m.host.kept.follow(s)
	}
	c.identity.renewPass(welcome.GetPass())
	c.standBy(welcome.GetServers())
	m.adoptSettings(welcome.GetSettings())
	s.settings = welcome.GetSettings()
	if welcome.GetConfirmsRuns() {
		s.grant(s.helloSent)
	}
	// A member that has expired gets a welcome, too. The verdict follows it.
	inDoubt := !m.hasLease()
	if s.epoch == leader.GetEpoch() {
		// A state that was restored since the join ignores the hello, and makes the member join again.
		if !inDoubt {
			m.extendLease(s.helloSent)
		}
		for order, run := range s.runs {
			if run.GetExit() != nil {
				m.host.acknowledge(order)
			}
		}
	}
	s.resendInterests()
	m.posts.resend()
	s.sendNews()
	awaitsGrant := len(s.settings.GetVoters()) > 0 && !welcome.GetConfirmsRuns()
	if inDoubt || awaitsGrant || (m.host != nil && m.host.hasUnconfirmed()) {
		s.report() // its acknowledgement follows the verdicts on the hello
	}
	return nil
}

// acknowledge handles the acknowledgement of all reports up to seq.
func (s *session) acknowledge(seq uint64) {
	m := s.member
	for len(s.unacked) > 0 && s.unacked[0].seq <= seq {
		m.extendLease(s.unacked[0].sent)
		s.grant(s.unacked[0].sent)
		m.mu.Lock()
		m.actors.acknowledge(s.unacked[0].changes)
		if len(m.actors.pending) > 0 {
			m.poke() // The next changes may have waited for this acknowledgement.
		}
		m.refused = nil
		m.mu.Unlock()
		if s.unacked[0].end {
			m.cancel(errLeft)
		}
		s.unacked = s.unacked[1:]
		if m.host != nil {
			m.host.confirmed(s.round)
		}
	}
}

// verdicts handles the cluster's decisions about this member and the ranks that it runs. The error
// says that the member must join again.
func (s *session) verdicts(verdicts *musterv1.Verdicts) error {
	m := s.member
	m.mu.Lock()
	leaving, ending := m.leaving, m.end != nil
	m.mu.Unlock()
	for _, verdict := range verdicts.GetVerdicts() {
		if verdict.GetHeldOrder() != 0 {
			if m.host != nil {
				m.host.verdict(verdict)
			}
			continue
		}
		if leaving || !proto.Equal(verdict.GetProc(), m.Proc()) { // an earlier incarnation
			continue
		}
		if err := m.obeyVerdict(verdict, ending); err != nil {
			return err
		}
	}
	return nil
}

// obeyVerdict acts on a verdict about the present incarnation. ending means that Complete or Fail
// was called. An error means that the member must join again.
func (m *Member) obeyVerdict(verdict *musterv1.Verdict, ending bool) error {
	stopped := m.stopped()
	kind := verdict.GetKind()
	ended := &Ended{Kind: kind, Status: verdict.GetStatus(), Proc: verdict.GetProc()}
	switch kind {
	case musterv1.Verdict_KIND_VACATED:
		if m.host != nil {
			m.host.vacated(verdict)
		}
	case musterv1.Verdict_KIND_EXPIRED:
		if stopped == nil {
			return errExpired
		}
		m.cancel(stopped)
	case musterv1.Verdict_KIND_REJOIN:
		if stopped == nil {
			return errRejoin
		}
		m.cancel(stopped)
	case musterv1.Verdict_KIND_ENDED, musterv1.Verdict_KIND_UNKNOWN:
		switch {
		case kind == musterv1.Verdict_KIND_ENDED && ending:
			m.cancel(errLeft) // the world ended with this member, or before its report arrived
		case stopped != nil && !m.awaitsEnd():
			m.cancel(stopped) // the stop result ended its world or, if it is detached, removed it
		default:
			m.cancel(ended)
		}
	case musterv1.Verdict_KIND_SUPERSEDED:
		m.cancel(ended)
	}
	return nil
}

func (s *session) order(order *musterv1.Order) error {
	m := s.member
	if !proto.Equal(order.GetProc(), m.Proc()) {
		return nil // for an earlier incarnation
	}
	if !s.mayObey() {
		return errLapsed
	}
	if m.host != nil && m.host.take(order, s.round) {
		return nil // its execution sends the news, see pokeAfterStarts
	}
	if m.host == nil && m.accept(order.GetId()) {
		if stop := order.GetStop(); stop != nil { // other orders are for hosts
			m.beginStop(stop)
		}
	}
	// The leader sends an order again if it has not received its confirmation.
	s.confirmed = min(s.confirmed, order.GetId()-1)
	s.sendNews()
	return nil
}
