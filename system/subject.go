package system

import (
	"cmp"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// subject is what a report or a verdict is about: a member that reports for itself, or a rank
// that a host runs under a spawn order.
type subject struct {
	id.Member        // the incarnation is 0 if order is set
	order     uint64 // 0 if the member reports for itself
}

func subjectOf(p *musterv1.ProcRef, order uint64) subject {
	s := subject{id.MemberOf(p), order}
	if order != 0 {
		s.Incarnation = 0
	}
	return s
}

func (s subject) group() group { return group{s.World, s.Role} }

// group is a set of members that travel packed, see musterv1.ReportGroup.
type group struct {
	world string
	role  musterv1.Role
}

// member returns an incarnation of a rank.
func (g group) member(rank uint32, incarnation uint64) subject {
	return subject{Member: id.Member{Seat: id.Seat{World: g.world, Role: g.role, Rank: rank}, Incarnation: incarnation}}
}

func (g group) compare(o group) int {
	return cmp.Or(cmp.Compare(g.world, o.world), cmp.Compare(g.role, o.role))
}
