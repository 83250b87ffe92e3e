package system

import (
	"context"
	"fmt"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The state machine replays the rules of every release, but the leader's loops know only recent
// ones. So a term under old rules runs no loop, and writes nothing but the registrations of
// servers, which let the next term move to new rules.
//
// Cluster time stands still in such a term, and members are refused. For example, a host has 2 s of
// its lease left when the old servers stop, and the last voter is upgraded an hour later. Nothing
// expires in that hour, and the host then has a whole lease to return.

// ErrOldRules means that this node leads a term under old rules. It wraps ErrNotApplied.
var ErrOldRules = fmt.Errorf("%w: the cluster has not moved to new rules yet", ErrNotApplied)

// LeadUnderOldRules is Lead for a term whose rules are too old to be served. It serves reads and
// Register until the term ends.
func (s *System) LeadUnderOldRules(t Term) {
	defer s.published.Store(nil)
	sealer := stoppedClock{wallMs: s.wallMs}
	s.state.Read(func(st *fsm.State) { sealer.epoch, sealer.clockNs = st.Epoch(), st.ClockNs() })
	t.Begin(sealer)
	s.leftOldRules = true
	s.published.Store(&leadership{term: t, epoch: sealer.epoch, refusal: ErrOldRules})
	s.log.Warn("leading under old rules: serving nothing until all voters have registered", "raft_term", t.Number())
	<-t.Context().Done()
}

// Register stores what a server reports of itself. Unlike Propose, it also works under old rules.
func (s *System) Register(ctx context.Context, node *musterv1.NodeRecord) (*musterv1.Outcome, error) {
	start := &musterv1.Command{Body: &musterv1.Command_NodeStart{NodeStart: &musterv1.NodeStart{Node: node}}}
	if l, err := s.admitted(); err == ErrOldRules {
		return l.term.Propose(ctx, start)
	}
	return s.Propose(ctx, start)
}

// stoppedClock is the Sealer of a term under old rules. It gives each entry the same cluster time.
type stoppedClock struct {
	epoch   uint64
	clockNs int64
	wallMs  func() int64
}

func (c stoppedClock) Seal(e *musterv1.Entry, _ int) (settle func([]*musterv1.Outcome, error)) {
	e.Epoch, e.StampNs, e.WallMs = c.epoch, c.clockNs, c.wallMs()
	return nil
}

// leaseRenewal gives each member a new lease in the term that follows one under old rules.
type leaseRenewal struct {
	applies bool
	sinceNs int64 // the cluster time at which the term began
}

// withoutRenewed removes the expired timers of the members whose new lease has not ended yet.
func (r leaseRenewal) withoutRenewed(s *fsm.State, expired []fsm.Timer, nowNs int64) []fsm.Timer {
	if !r.applies {
		return expired
	}
	return slices.DeleteFunc(expired, func(t fsm.Timer) bool {
		isOfMember := t.Kind == fsm.TimerMember || t.Kind == fsm.TimerDelivery
		return isOfMember && s.SilentSince(t.Slot, r.sinceNs) && nowNs <= r.sinceNs+s.LeaseNs(t.Slot)
	})
}
