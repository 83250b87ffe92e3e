package client

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxLearned limits the addresses that are stored because of posts, without a Route.
	maxLearned = 4096
	// maxNamed is how many members one Interest names.
	maxNamed = 1000
)

// Location is the address of a member at some time.
type Location struct {
	// Proc is the member.
	Proc id.ProcID
	// Incarnation is the incarnation at this address. It is 0 if the rank is vacant.
	Incarnation uint64
	// Address is the member's own address or, if it has none, that of its world. It is empty if
	// there is neither.
	Address id.Address
}

// Route keeps the location of a member up to date until it is closed.
type Route struct {
	interests *interests
	place     id.Seat
	poke      func()

	// Guarded by interests.mu.
	changed chan struct{}
	refused bool
}

// Location returns the present location.
func (r *Route) Location() Location {
	r.interests.mu.Lock()
	defer r.interests.mu.Unlock()
	return r.interests.byPlace[r.place].location(r.place)
}

// Changed returns a channel that is closed at the next change of the location or incarnation. Call
// it before Location, so that no change is missed.
func (r *Route) Changed() <-chan struct{} {
	r.interests.mu.Lock()
	defer r.interests.mu.Unlock()
	return r.changed
}

// Close ends the updates.
func (r *Route) Close() {
	r.interests.close(r)
	r.poke()
}

// Resolve returns the route to a member, "world[rank]". It waits until the member has an address or
// ctx ends. Close the route when it is no longer needed, because the leader limits their number.
func (m *Member) Resolve(ctx context.Context, proc string) (*Route, error) {
	p, err := id.ParseProcID(proc)
	if err != nil {
		return nil, fmt.Errorf("resolve: %w", err)
	}
	r := m.interests.open(id.Worker(string(p.World), p.Rank), m.poke)
	m.poke()
	for {
		m.interests.mu.Lock()
		changed, refused, at := r.changed, r.refused, m.interests.byPlace[r.place].location(r.place)
		m.interests.mu.Unlock()
		switch {
		case refused:
			err = fmt.Errorf("resolve %s: the leader holds too many routes: close some", proc)
		case at.Address != "":
			return r, nil
		default:
			select {
			case <-changed:
			case <-m.done:
				err = fmt.Errorf("resolve %s: the member has ended", proc)
			case <-ctx.Done():
				err = fmt.Errorf("resolve %s: it has not joined with an address: %w", proc, contextError(ctx))
			}
		}
		if err != nil {
			r.Close()
			return nil, err
		}
	}
}

// interests are the members whose addresses this member wants to know. The leader sends the address
// of each, and again when it changes. A post makes the leader add its receiver.
type interests struct {
	mu      sync.Mutex
	byPlace map[id.Seat]*interest
	learned []id.Seat // added by the leader, oldest first
	// Changes that the leader has not received yet.
	ask, forget []id.Seat
	// forgotten were sent to the leader in this session. An update that was in flight then comes
	// without an interest of the leader.
	forgotten map[id.Seat]bool
}

type interest struct {
	located *musterv1.Located // nil until the leader has answered
	routes  []*Route
	learned bool
}

func newInterests() *interests {
	return &interests{byPlace: map[id.Seat]*interest{}, forgotten: map[id.Seat]bool{}}
}

// location returns an empty location for a nil interest.
func (one *interest) location(p id.Seat) Location {
	if one == nil {
		return Location{Proc: p.ProcID()}
	}
	return Location{Proc: p.ProcID(), Incarnation: one.located.GetProc().GetIncarnation(), Address: id.Address(one.located.GetAddress())}
}

// notify closes the channels of Route.Changed.
func (one *interest) notify() {
	for _, r := range one.routes {
		close(r.changed)
		r.changed = make(chan struct{})
	}
}

func (i *interests) open(p id.Seat, poke func()) *Route {
	i.mu.Lock()
	defer i.mu.Unlock()
	r := &Route{interests: i, place: p, poke: poke, changed: make(chan struct{})}
	one := i.byPlace[p]
	if one == nil {
		one = &interest{}
		i.byPlace[p] = one
		i.ask = append(i.ask, p)
	}
	one.routes = append(one.routes, r)
	return r
}

func (i *interests) close(r *Route) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if one := i.byPlace[r.place]; one != nil {
		one.routes = slices.DeleteFunc(one.routes, func(other *Route) bool { return other == r })
		i.dropUnused(r.place)
	}
}

// dropUnused forgets an interest without routes, unless posts keep it. i.mu must be held.
func (i *interests) dropUnused(p id.Seat) {
	if one := i.byPlace[p]; one != nil && len(one.routes) == 0 && !one.learned {
		delete(i.byPlace, p)
		i.ask = slices.DeleteFunc(i.ask, func(other id.Seat) bool { return other == p })
		i.forget = append(i.forget, p)
	}
}

// update stores an address from the leader. It returns false if the leader refused the interest.
func (i *interests) update(u *musterv1.AddressUpdate) (now Location, ok bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	p := id.SeatOf(u.GetLocated().GetProc())
	one := i.byPlace[p]
	if u.GetRefused() {
		if one != nil {
			for _, r := range one.routes {
				r.refused = true
			}
			one.notify()
		}
		return Location{}, false
	}
	if one == nil {
		one = &interest{learned: true}
		i.byPlace[p] = one
		if i.forgotten[p] {
			i.ask = append(i.ask, p)
		}
		i.learned = append(i.learned, p)
		if len(i.learned) > maxLearned {
			oldest := i.learned[0]
			i.learned = i.learned[1:]
			if old := i.byPlace[oldest]; old != nil {
				old.learned = false
				i.dropUnused(oldest)
			}
		}
	}
	one.located = u.GetLocated()
	one.notify()
	return one.location(p), true
}

// all returns everything, for a new session. The leader answers with what has changed.
func (i *interests) all() (messages []*musterv1.Interest) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.ask, i.forget = nil, nil
	clear(i.forgotten)
	next := &musterv1.Interest{}
	for p, one := range i.byPlace {
		if one.located == nil {
			next.Ask = append(next.Ask, p.Ref(0))
		} else {
			next.Known = append(next.Known, one.located)
		}
		if len(next.Ask)+len(next.Known) == maxNamed {
			messages, next = append(messages, next), &musterv1.Interest{}
		}
	}
	if len(next.Ask)+len(next.Known) > 0 {
		messages = append(messages, next)
	}
	return messages
}

// changes returns up to maxNamed changes since the last call. It returns nil if there are none.
func (i *interests) changes() *musterv1.Interest {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.ask)+len(i.forget) == 0 {
		return nil
	}
	out := &musterv1.Interest{}
	n := min(len(i.forget), maxNamed)
	for _, p := range i.forget[:n] {
		if i.byPlace[p] == nil { // it may have been added again
			out.Forget = append(out.Forget, p.Ref(0))
			i.forgotten[p] = true
		}
	}
	i.forget = i.forget[n:]
	n = min(len(i.ask), maxNamed)
	for _, p := range i.ask[:n] {
		out.Ask = append(out.Ask, p.Ref(0))
		delete(i.forgotten, p)
	}
	i.ask = i.ask[n:]
	return out
}

// sendInterests sends all changes of interests.
func (s *session) sendInterests() {
	for i := s.member.interests.changes(); i != nil; i = s.member.interests.changes() {
		s.sendInterest(i)
	}
}

// resendInterests sends all interests in a new session.
func (s *session) resendInterests() {
	for _, i := range s.member.interests.all() {
		s.sendInterest(i)
	}
}

func (s *session) sendInterest(i *musterv1.Interest) {
	i.Member = s.member.Proc()
	s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Interest{Interest: i}})
}

// updateAddress handles an address from the leader.
func (s *session) updateAddress(u *musterv1.AddressUpdate) {
	m := s.member
	if id.SeatOf(u.GetMember()) != id.SeatOf(m.Proc()) {
		return
	}
	if now, ok := m.interests.update(u); ok && m.cfg.OnAddress != nil {
		m.cfg.OnAddress(now)
	}
	s.sendInterests() // the update may have displaced another interest
}
