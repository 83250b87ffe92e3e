package id

import (
	"cmp"
	"strconv"

	musterv1 "muster/proto/muster/v1"
)

// Seat is a rank of a world, or the number of a host, that at most one member holds at a time.
type Seat struct {
	World string        // empty for a host
	Role  musterv1.Role // ROLE_WORKER or ROLE_HOST
	Rank  uint32        // or the number of the host
}

// Worker returns the seat of a worker.
func Worker(world string, rank uint32) Seat { return Seat{world, musterv1.Role_ROLE_WORKER, rank} }

// Host returns the seat of a host.
func Host(number uint32) Seat { return Seat{Role: musterv1.Role_ROLE_HOST, Rank: number} }

// SeatOf returns the seat that p names.
func SeatOf(p *musterv1.ProcRef) Seat { return Seat{p.GetWorld(), RoleOf(p.GetRole()), p.GetRank()} }

// RoleOf returns ROLE_HOST for a host and ROLE_WORKER for all other values, including unspecified.
func RoleOf(role musterv1.Role) musterv1.Role {
	if role != musterv1.Role_ROLE_HOST {
		return musterv1.Role_ROLE_WORKER
	}
	return role
}

// Ref returns the message that names an incarnation at this seat. 0 names the seat alone.
func (s Seat) Ref(incarnation uint64) *musterv1.ProcRef {
	return &musterv1.ProcRef{World: s.World, Role: s.Role, Rank: s.Rank, Incarnation: incarnation}
}

// String returns world[rank], or for example "host 7".
func (s Seat) String() string {
	if s.Role == musterv1.Role_ROLE_HOST {
		return "host " + strconv.FormatUint(uint64(s.Rank), 10)
	}
	return s.ProcID().String()
}

// ProcID returns the identifier of a worker's seat.
func (s Seat) ProcID() ProcID { return ProcID{WorldID(s.World), s.Rank} }

// Compare returns -1, 0 or +1. It orders by world, role (workers first) and rank.
func (s Seat) Compare(other Seat) int {
	return cmp.Or(cmp.Compare(s.World, other.World), cmp.Compare(s.Role, other.Role), cmp.Compare(s.Rank, other.Rank))
}

// Member is one incarnation of the member at a seat.
type Member struct {
	Seat
	Incarnation uint64
}

// MemberOf returns the member that p names.
func MemberOf(p *musterv1.ProcRef) Member { return Member{SeatOf(p), p.GetIncarnation()} }

// Ref returns the message that names the member.
func (m Member) Ref() *musterv1.ProcRef { return m.Seat.Ref(m.Incarnation) }
