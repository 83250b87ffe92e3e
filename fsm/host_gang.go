package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A gang is the waiting worlds of a team that have the same WorldRecord.gang. One command gives
// hosts or claims to all of them, so no part of a gang ever holds room while the rest waits. Each
// member has its own claim, and all victims are those of the first member. To the rules here, a
// world without a gang is a gang of one.

// gangOf returns w, which waits, and the other worlds of its gang, by generation.
func (s *State) gangOf(w *world) []*world {
	gang := []*world{w}
	if w.rec.Gang == 0 {
		return gang
	}
	s.pool.waiting.Scan(func(other *world) bool {
		if other != w && other.rec.Gang == w.rec.Gang && other.rec.Team == w.rec.Team {
			gang = append(gang, other)
		}
		return true
	})
	slices.SortFunc(gang, func(a, b *world) int { return cmp.Compare(a.rec.Generation, b.rec.Generation) })
	return gang
}

// balance is how the pool differs from the present one once some worlds have gone, and the places
// that were checked so far have been given.
type balance struct {
	more map[uint32]Room // than each host has free now, by number; may be negative
	held Holding         // by the team
}

// checkTogether returns the worlds of some places and the hosts of each, if those worlds are a
// whole gang and fit once some victims have gone.
func (s *State) checkTogether(places []*musterv1.Place, victims []*world) (worlds []*world, hosts [][]*host, _ error) {
	if len(places) == 0 {
		return nil, nil, errors.New("it names no world")
	}
	leaving := slices.Clip(victims)
	for _, p := range places {
		w, err := s.waitingWorld(p.GetGeneration(), p.GetAttempt())
		if err != nil {
			return nil, nil, err
		}
		if AwaitsRegrouping(w.rec) {
			return nil, nil, fmt.Errorf("world %s gives way with its job", w.rec.World)
		}
		if Rests(w.rec) {
			return nil, nil, fmt.Errorf("world %s would run nothing", w.rec.World)
		}
		if worlds = append(worlds, w); p.Anew {
			leaving = append(leaving, w)
		}
	}
	first := worlds[0].rec
	if gang := s.gangOf(worlds[0]); !slices.Equal(gang, worlds) {
		return nil, nil, fmt.Errorf("it must name exactly the gang of world %s, which has %s", first.World, plural(uint32(len(gang)), "world"))
	}
	b := balance{more: s.freedBy(leaving), held: s.holdingOf(first.Team)}
	for _, v := range leaving {
		if v.rec.Team == first.Team {
			b.held = b.held.With(v.rec, v.held.Times(-1))
		}
	}
	for i, w := range worlds {
		own, err := s.checkPlace(w, places[i], &b)
		if err != nil {
			return nil, nil, err
		}
		hosts = append(hosts, own)
	}
	return worlds, hosts, nil
}

// placeTogether gives hosts to all worlds of a gang, or to none.
func (s *State) placeTogether(places []*musterv1.Place) *musterv1.Outcome {
	worlds, hosts, err := s.checkTogether(places, nil)
	if err != nil {
		return refusePlan(err)
	}
	for i, w := range worlds {
		if w.rec.Gang != 0 {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Gang = 0 })
		}
		s.place(w, places[i], hosts[i])
	}
	return &musterv1.Outcome{}
}

// claimTogether gives claims to all worlds of a gang, or to none.
func (s *State) claimTogether(places []*musterv1.Place, victims []*world) error {
	worlds, _, err := s.checkTogether(places, victims)
	for i, w := range worlds {
		s.keepRoom(w, places[i])
		s.beginPending(w)
	}
	return err
}

// dropClaims ends the claims of w and of the other worlds of its gang.
func (s *State) dropClaims(w *world) {
	for _, member := range s.gangOf(w) {
		s.dropClaim(member)
	}
}

// leaveGang takes a world that no longer waits out of its gang, if it has one. The others lose
// their claims, since they may need fewer victims now.
func (s *State) leaveGang(w *world) {
	if w.rec.Gang == 0 {
		return
	}
	if w.rec.Claim != nil {
		s.dropClaims(w)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Gang = 0 })
}
