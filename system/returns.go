package system

import (
	"sync/atomic"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// fewAway is the number of hosts for which cluster time does not wait at the start of a term.
const fewAway = 100

// returns follows the hosts that come to a new leader. A large pool needs seconds for that, so
// brief terms in a row would use up the leases of the hosts that none of them has reached. If many
// are overdue when a term begins, cluster time therefore waits for the pool, for at most one lease.
type returns struct {
	away  atomic.Int64
	until time.Time
}

// begin must precede the sessions of the term.
func (r *returns) begin(s *fsm.State, now time.Time) {
	if live, overdue := s.LiveHosts(); overdue > fewAway {
		r.away.Store(int64(live))
		r.until = now.Add(time.Duration(s.Settings().GetTimeouts().GetLeaseNs()))
	}
}

// count notes a hello. A host that sends another one only ends the wait sooner.
func (r *returns) count(members []*musterv1.HelloMember) {
	for _, m := range members {
		if m.Proc.GetRole() == musterv1.Role_ROLE_HOST {
			r.away.Add(-1)
		}
	}
}

// awaited reports whether cluster time still waits for the pool.
func (r *returns) awaited(now time.Time) bool { return r.away.Load() > fewAway && now.Before(r.until) }
