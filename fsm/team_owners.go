package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// A team may also limit what the worlds of each owner hold together, preemptible or not.

// Owned is the room of each owner, by team. It has no entry that is zero.
type Owned map[string]map[string]Room

// Add counts that a world has got more room, or less.
func (o Owned) Add(w *musterv1.WorldRecord, more Room) {
	if w.Team == "" || OnlyReserved(w.Spec) || more == (Room{}) {
		return
	}
	if o[w.Team] == nil {
		o[w.Team] = map[string]Room{}
	}
	owners := o[w.Team]
	if owners[w.Owner] = owners[w.Owner].Plus(more); owners[w.Owner] == (Room{}) {
		delete(owners, w.Owner)
	}
	if len(owners) == 0 {
		delete(o, w.Team)
	}
}

// ownerRooms is the room of each owner of a team, as a list of changes that ends with a map.
// Callers derive many holdings from one, and so need not copy that map.
type ownerRooms struct {
	owner   string
	more    Room
	earlier *ownerRooms
	start   map[string]Room
}

// of returns the room of an owner. o may be nil.
func (o *ownerRooms) of(owner string) (room Room) {
	for ; o != nil; o = o.earlier {
		if o.earlier == nil {
			room = room.Plus(o.start[owner])
		} else if o.owner == owner {
			room = room.Plus(o.more)
		}
	}
	return room
}

// ByOwner returns a holding that also counts the room of each owner, from some amounts on. To any
// other holding, owners hold nothing.
func (h Holding) ByOwner(start map[string]Room) Holding {
	h.owners = &ownerRooms{start: start}
	return h
}

// LimitsUsers reports whether limits, which may be nil, include one for each user.
func LimitsUsers(l *musterv1.TeamLimits) bool {
	return l != nil && (l.MaxGpusPerUser != nil || l.MaxSlotsPerUser != nil)
}

// holdingOf returns what a team and its owners hold. It is valid until a place changes.
func (s *State) holdingOf(team string) Holding {
	if !LimitsUsers(s.limitsOf(team)) {
		return s.held[team]
	}
	return s.held[team].ByOwner(s.owned[team])
}
