package client

import musterv1 "muster/proto/muster/v1"

// PMIHandler is a HostHandler that exchanges the keys of MPI programs through the leader. Its host
// must have "pmi" among the features of its offer. The session calls these methods, so they must
// return soon.
type PMIHandler interface {
	// PMIReports returns the reports to send now. The client fills in their host. newSession means
	// that the leader may have none of the earlier reports, and that no reply to them will arrive.
	PMIReports(newSession bool) []*musterv1.PMIReport
	// PMIReply receives a reply. A call of PMIReports follows.
	PMIReply(*musterv1.PMIReply)
}

// WakePMI makes the session call PMIHandler.PMIReports. It does not block.
func (r *Rank) WakePMI() { r.host.poke() }

func (s *session) pmiHandler() (handler PMIHandler) {
	if h := s.member.host; h != nil {
		handler, _ = h.handler.(PMIHandler)
	}
	return handler
}

func (s *session) sendPMI() {
	handler := s.pmiHandler()
	if handler == nil {
		return
	}
	for _, report := range handler.PMIReports(!s.pmiBegun) {
		report.Host = s.member.Proc()
		s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Pmi{Pmi: report}})
	}
	s.pmiBegun = true
}

func (s *session) receivePMI(reply *musterv1.PMIReply) {
	if handler := s.pmiHandler(); handler != nil {
		handler.PMIReply(reply)
		s.sendPMI()
	}
}
