package scheduler

import (
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A claim is room that the state keeps for a waiting world, and that no other world may use. A
// world gets one when it preempts others (preempt.go). It also gets one for a host that it has left
// after failures, in case there is no other host.
//
// Before a pass visits the queue, keepClaims checks each claim, and takes its room from the hosts
// and the team. At the world's turn, followClaim does the first of these that applies:
//
//	the claim is no longer valid     it withdraws the claim
//	the world may start anywhere     it places the world there, and the state spares the victims
//	all victims have gone            it places the world in the claimed room
//	otherwise                        the world waits for its victims
//
// A claim is valid while the world wants the same places, their hosts suit it and will take it
// (drains.go), and hosts and team will have the room. Reservations count on the sequel of a valid
// claim: its victims end, and then its world runs. The end of this file computes when a victim is
// gone.
//
// Tests: TestVictims_ThatSaveComeFirstAndKeepTheRoomMeanwhile,
// TestVictims_AreSparedIfOtherRoomAppears. Scripts in fsm/testdata: preempt_withdrawn.txt,
// preempt_failover.txt, place_reserved_later.txt, upgrade_shared_host.txt.

// claim is what a pass knows about the claim of one world.
type claim struct {
	layout  *layout // nil if the claim is no longer valid
	victims []*world
	// kept is the part of the layout that is free already. The victims have the rest.
	kept     map[*node]fsm.Room
	isPlaced bool // keepClaims has placed the world
}

// keepClaims takes the claimed room from the hosts and teams, before any world is visited. A world
// that starts anew is placed at once if its victims have gone, since no other may have that room.
func (p *pass) keepClaims() {
	var victims map[uint64][]*world
	var expected []*world
	for _, w := range p.entries {
		if !w.hasClaim && !w.recalls {
			continue
		}
		if victims == nil {
			victims = p.victimsByPreemptor()
			p.claims = map[*world]claim{}
		}
		if !w.hasClaim { // it has recalled loans, which keeps no room
			expected = append(expected, p.expectVictims(victims[w.generation], map[*node]fsm.Room{})...)
			continue
		}
		c := p.readClaim(w, victims[w.generation])
		if c.layout != nil {
			if c.layout.anew && len(c.victims) == 0 && p.placed < maxPlaced {
				p.place(w, c.layout)
				c.isPlaced = true
			} else {
				p.keepClaim(w, c, +1)
				expected = append(expected, p.expectAfterClaim(w, c)...)
			}
		}
		p.claims[w] = c
	}
	p.addRunning(expected)
}

// victimsByPreemptor returns the victims in the pool, by the generation of their preemptor. Call it
// before the pass has placed any world.
func (p *pass) victimsByPreemptor() map[uint64][]*world {
	victims := map[uint64][]*world{}
	for _, v := range p.pool.running[len(p.withKnownEnds()):] { // the endNs of a victim is never
		if by := v.Record.Preemption; by != nil {
			victims[by.ForGeneration] = append(victims[by.ForGeneration], v)
		}
	}
	return victims
}

// readClaim returns the claim of w. Its layout is nil if the claim is no longer valid.
func (p *pass) readClaim(w *world, victims []*world) claim {
	l := p.claimedLayout(w)
	if l == nil || p.claimMissesDrain(w, l, victims) {
		return claim{victims: victims}
	}
	kept, hasRoom := p.measureClaim(w, l, victims)
	if !hasRoom {
		return claim{victims: victims}
	}
	return claim{layout: l, victims: victims, kept: kept}
}

// claimedLayout returns the layout in the claim of w. It returns nil unless w still wants those
// places, and may still have them on those hosts.
func (p *pass) claimedLayout(w *world) *layout {
	if w.gang != nil {
		return p.claimedGangLayout(w.gang)
	}
	m := w.Record.Claim
	l := &layout{request: w.claimedRequest()}
	if len(m.Hosts) == 0 || !slices.Equal(l.firstRanks, m.FirstRanks) {
		return nil
	}
	if m.Anew && !w.Anew {
		return nil
	}
	value := p.pastOf(w).value // of the label `same`, which all its hosts must share
	for i, number := range m.Hosts {
		n := p.nodeOf(number)
		if n == nil {
			return nil
		}
		c, suits := p.feasible(w, n)
		hasValue := i > 0 || len(w.Places) > 0
		hasOtherValue := hasValue && c.value != value
		isForOthers := n.reserved && !slices.Contains(w.Reserved, number)
		if !suits || hasOtherValue || isForOthers {
			return nil
		}
		l.nodes = append(l.nodes, n)
		value = c.value
	}
	if p.sharesWrongly(w, l.nodes, m.Anew) || !p.hasRequired(w, l) {
		return nil
	}
	return l
}

// claimedRequest returns the places that the claim of w must cover. These are its vacant places,
// unless the claim divides all ranks anew.
func (w *world) claimedRequest() request {
	m := w.Record.Claim
	if !m.Anew {
		return w.vacantRequest()
	}
	want := request{anew: true, firstRanks: m.FirstRanks}
	for i, first := range m.FirstRanks {
		end := fsm.Size(w.Record.Spec)
		if i+1 < len(m.FirstRanks) {
			end = m.FirstRanks[i+1]
		}
		want.sizes = append(want.sizes, int(end)-int(first))
	}
	return want
}

// sharesWrongly reports whether further places on some hosts would give w two where it may have
// only one. A host can become reserved after its room was kept. A world can also claim again the
// places that rules of version 1 have put on one host.
func (p *pass) sharesWrongly(w *world, nodes []*node, anew bool) bool {
	mayShare := fsm.MayShareHosts(w.Record)
	if mayShare && len(w.Reserved) == 0 {
		return false
	}
	present := p.pastOf(w).places
	seen := map[*node]bool{}
	for _, n := range nodes {
		if n.reserved || !mayShare {
			keepsPlaceHere := !anew && present[n].count > 0
			if seen[n] || keepsPlaceHere {
				return true
			}
		}
		seen[n] = true
	}
	return false
}

// measureClaim reports whether hosts and team have room for a claimed layout once the victims have
// gone. If so, kept is the part of the layout that the victims do not provide.
func (p *pass) measureClaim(w *world, l *layout, victims []*world) (kept map[*node]fsm.Room, hasRoom bool) {
	teamThen := *p.teamOf(w.Record.Team)
	coming := map[*node]fsm.Room{}
	for _, v := range victims {
		for _, place := range v.Places {
			if n := p.nodeOf(place.Host); n != nil {
				coming[n] = coming[n].Plus(place.Room)
			}
		}
		if v.Record.Team == w.Record.Team {
			teamThen.held = teamThen.held.With(v.Record, v.Held.Times(-1))
		}
	}
	kept = l.byNode(w)
	for n, need := range kept {
		if !n.free.Plus(coming[n]).Min(n.size).Covers(need) {
			return nil, false
		}
		kept[n] = need.Minus(coming[n]).Max(fsm.Room{})
	}
	return kept, teamThen.refuses(w, l.total(w), fsm.Room{}, 0) == nil
}

// keepClaim takes the room of a claim from hosts and team, or with by = -1 gives it back.
func (p *pass) keepClaim(w *world, c claim, by int) {
	for n, room := range c.kept {
		n.free = n.free.Minus(room.Times(by))
	}
	for _, part := range c.layout.partsOf(w) {
		p.teamOf(w.Record.Team).allocate(part.w, part.total(part.w).Times(by), never)
	}
}

// expectAfterClaim returns the running worlds that reservations can expect from a claim. Its
// victims end, and return the room that the claim does not need. Then w runs.
func (p *pass) expectAfterClaim(w *world, c claim) []*world {
	running := p.expectVictims(c.victims, c.layout.byNode(w))
	startsNs := p.reasonForVictims(c.victims).startsNs
	for _, part := range c.layout.partsOf(w) {
		running = append(running, part.w.asRunning(part.layout, startsNs))
	}
	return running
}

// expectVictims returns copies of some victims that have their ends, and only the room that a claim
// does not need. It also adds the copies to p.victims, and subtracts the other room from needs.
func (p *pass) expectVictims(victims []*world, needs map[*node]fsm.Room) (running []*world) {
	for _, v := range victims {
		rest := *v
		rest.endNs = p.goneNs(v)
		rest.Places = slices.Clone(v.Places)
		for i, place := range rest.Places {
			n := p.nodeOf(place.Host)
			needed := place.Room.Min(needs[n])
			rest.Places[i].Room = place.Room.Minus(needed)
			needs[n] = needs[n].Minus(needed)
		}
		running = append(running, &rest)
		p.victims = append(p.victims, &rest)
	}
	return running
}

// addRunning merges worlds into p.running. Copies of victims among them replace their originals.
func (p *pass) addRunning(more []*world) {
	if len(more) == 0 {
		return
	}
	isVictim := map[uint64]bool{}
	for _, v := range p.victims {
		isVictim[v.generation] = true
	}
	rest := slices.DeleteFunc(p.running, func(v *world) bool { return v.endNs == never && isVictim[v.generation] })
	merged := make([]*world, 0, len(rest)+len(more))
	slices.SortFunc(more, compareEnds)
	for _, w := range more {
		i, _ := slices.BinarySearchFunc(rest, w, compareEnds)
		merged = append(merged, rest[:i]...)
		merged = append(merged, w)
		rest = rest[i:]
	}
	p.running = append(merged, rest...)
}

// followClaim decides for a world with a claim at its turn, and returns why the world waits. If it
// ends the claim, it cuts the pass. The next pass then reads what has become of the room.
func (p *pass) followClaim(w *world, c claim) *reason {
	if c.isPlaced {
		return started
	}
	if c.layout == nil {
		p.addPreempt(&musterv1.Preempt{Place: p.placeMessage(w, &layout{})}) // without hosts it withdraws the claim
		p.cut = true
		return nil
	}
	p.keepClaim(w, c, -1)
	why := p.start(w, &verdict{choice: p.choiceOf(w), team: p.teamOf(w.Record.Team)}, false)
	if why == started { // the state spares the victims
		p.cut = true
		return started
	}
	if len(c.victims) == 0 {
		p.place(w, c.layout)
		p.cut = true
		return started
	}
	p.keepClaim(w, c, +1)
	if w.Unannounced {
		p.postpone(w, musterv1.Postpone_HOSTS_UNSPECIFIED)
	}
	return p.reasonForVictims(c.victims)
}

// reasonForVictims returns the reason of a world that waits for its victims. The world starts when
// the last of them has gone.
func (p *pass) reasonForVictims(victims []*world) *reason {
	why := &reason{kind: hasVictims, isReserved: true, startsNs: p.nowNs, victims: len(victims)}
	for _, v := range victims {
		why.startsNs = max(why.startsNs, p.goneNs(v))
	}
	return why
}

// goneNs returns when a victim has given up its hosts at the latest. For any other world it assumes
// a preemption at the earliest time.
func (p *pass) goneNs(v *world) int64 {
	preemption := v.Record.Preemption
	isStopping := v.GoneByNs != 0
	switch {
	case isStopping && preemption != nil, isStopping && p.isEnding(v):
		return v.GoneByNs
	case preemption != nil: // it may still save
		return preemption.DeadlineNs + v.stopNs
	}
	return p.protectedUntilNs(v) + p.yieldNs(v)
}

// protectedUntilNs returns until when min-run protects a world, and at least the present time.
func (p *pass) protectedUntilNs(v *world) int64 {
	if p.isEnding(v) {
		return p.nowNs
	}
	return max(p.nowNs, v.placedNs+p.settings.GetMinRunNs())
}

// yieldNs returns how long a world may keep its hosts once it is preempted: to save, and to stop.
func (p *pass) yieldNs(v *world) int64 { return p.settings.GetPreemptWaitNs() + v.stopNs }

// isEnding reports whether v stops for good, and a preemption would not make that quicker. A
// preemption only shortens a stop if the setting max-grace exists.
func (p *pass) isEnding(v *world) bool {
	if !v.hasEnd {
		return false
	}
	_, cutsGrace := fsm.MaxGrace(p.settings)
	return !cutsGrace || v.GoneByNs <= p.nowNs+p.yieldNs(v)
}
