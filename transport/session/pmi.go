package session

import musterv1 "muster/proto/muster/v1"

// pmi passes on the report of a host that this stream speaks for. Replies share the queue of posts,
// so they delay no other message.
func (s *stream) pmi(r *musterv1.PMIReport) {
	if s.hub.speaker(r.Host) != s {
		return
	}
	out := s.out
	s.session.PMI(r, func(reply *musterv1.PMIReply) {
		out.relay(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Pmi{Pmi: reply}})
	})
}
