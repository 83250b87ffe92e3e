package session

import (
	musterv1 "muster/proto/muster/v1"
	"muster/system/execs"
)

// Execs returns the commands of the stream that speaks for a host; nil if there is none. Their
// orders share the queue of posts, so they delay no other message.
func (h *Hub) Execs(host *musterv1.ProcRef) *execs.Session {
	s := h.speaker(host)
	if s == nil {
		return nil
	}
	if s.execs.Load() == nil { // most streams never have one
		s.execs.CompareAndSwap(nil, execs.NewSession(func(o *musterv1.ExecOrder) bool {
			return s.out.relay(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Exec{Exec: o}})
		}, s.ended))
	}
	return s.execs.Load()
}
