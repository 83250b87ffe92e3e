package scheduler

import (
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// claim is the room that the state keeps for a waiting world.
type claim struct {
	layout  *layout // nil if the world can no longer get that room
	victims []*world
	// kept is the part of the layout that is free already. The victims have the rest.
	kept     map[*node]fsm.Room
	isPlaced bool
}

// keepClaims takes the claimed room from the hosts and teams, before any world is visited. A world
// whose victims have gone starts there at once, since no other one may have that room.
func (p *pass) keepClaims() {
	var victims map[uint64][]*world
	var expected []*world
	for _, w := range p.entries {
		if !w.hasClaim && !w.recalls {
			continue
		}
		if victims == nil {
			victims, p.claims = map[uint64][]*world{}, map[*world]claim{}
			for _, v := range p.pool.running[len(p.limited()):] {
				if by := v.Record.Preemption; by != nil {
					victims[by.ForGeneration] = append(victims[by.ForGeneration], v)
				}
			}
		}
		if !w.hasClaim {
			expected = append(expected, p.expectVictims(victims[w.generation], map[*node]fsm.Room{})...)
			continue
		}
		c := claim{layout: p.claimed(w), victims: victims[w.generation]}
		switch {
		case c.layout == nil || !p.measure(w, &c):
			c.layout = nil
		case c.layout.anew && len(c.victims) == 0 && p.placed < maxPlaced:
			p.place(w, c.layout)
			c.isPlaced = true
		default:
			p.keep(w, c, +1)
			expected = append(expected, p.expect(w, c)...)
		}
		p.claims[w] = c
	}
	p.addRunning(expected)
}

// addRunning merges worlds into those that run. Victims among them replace their earlier versions.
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
		merged, rest = append(append(merged, rest[:i]...), w), rest[i:]
	}
	p.running = append(merged, rest...)
}

// claimed returns the layout in the claim of w; nil unless w still wants it and its hosts suit w.
func (p *pass) claimed(w *world) *layout {
	if w.gang != nil {
		return p.claimedByGang(w.gang)
	}
	m, l := w.Record.Claim, &layout{request: w.vacantRequest()}
	if m.Anew {
		l.request = request{anew: true, firstRanks: m.FirstRanks}
		for i, first := range m.FirstRanks {
			end := fsm.Size(w.Record.Spec)
			if i+1 < len(m.FirstRanks) {
				end = m.FirstRanks[i+1]
			}
			l.sizes = append(l.sizes, int(end)-int(first))
		}
	}
	if len(m.Hosts) == 0 || m.Anew && !w.Anew || !slices.Equal(l.firstRanks, m.FirstRanks) {
		return nil
	}
	value := p.pastOf(w).value
	for i, number := range m.Hosts {
		n := p.nodeOf(number)
		if n == nil {
			return nil
		}
		c, suits := p.feasible(w, n)
		isOther := (i > 0 || len(w.Places) > 0) && c.value != value
		if !suits || isOther || n.reserved && !slices.Contains(w.Reserved, number) {
			return nil
		}
		l.nodes, value = append(l.nodes, n), c.value
	}
	if p.sharesWrongly(w, l.nodes, m.Anew) {
		return nil
	}
	return l
}

// sharesWrongly reports whether further places on some hosts would give w two where it may have
// only one. A host can become reserved after its room was kept, and a world can claim again the
// places that rules of version 1 have put on one host.
func (p *pass) sharesWrongly(w *world, nodes []*node, anew bool) bool {
	mayShare := fsm.MayShareHosts(w.Record)
	if mayShare && len(w.Reserved) == 0 {
		return false
	}
	present, seen := p.pastOf(w).places, map[*node]bool{}
	for _, n := range nodes {
		if (n.reserved || !mayShare) && (seen[n] || !anew && present[n].count > 0) {
			return true
		}
		seen[n] = true
	}
	return false
}

// measure finds the free part of a claim, and reports whether hosts and team still have its room.
func (p *pass) measure(w *world, c *claim) bool {
	t, coming := *p.teamOf(w.Record.Team), map[*node]fsm.Room{}
	for _, v := range c.victims {
		for _, place := range v.Places {
			if n := p.nodeOf(place.Host); n != nil {
				coming[n] = coming[n].Plus(place.Room)
			}
		}
		if v.Record.Team == w.Record.Team {
			t.held = t.held.With(v.Record, v.Held.Times(-1))
		}
	}
	kept := c.layout.byNode(w)
	for n, need := range kept {
		if !n.free.Plus(coming[n]).Min(n.size).Covers(need) {
			return false
		}
		kept[n] = need.Minus(coming[n]).Max(fsm.Room{})
	}
	c.kept = kept
	return t.refuses(w, c.layout.total(w), fsm.Room{}, 0) == nil
}

// expect returns what follows a claim, so that reservations can count on it. Its victims end, and
// return the room that it does not need. Then its world runs.
func (p *pass) expect(w *world, c claim) (running []*world) {
	running, startsNs := p.expectVictims(c.victims, c.layout.byNode(w)), p.awaits(c.victims).startsNs
	for _, part := range c.layout.partsOf(w) {
		running = append(running, part.w.running(part.layout, startsNs))
	}
	return running
}

// expectVictims returns victims with their ends, and without the room that a claim needs.
func (p *pass) expectVictims(victims []*world, needs map[*node]fsm.Room) (running []*world) {
	for _, v := range victims {
		rest := *v
		rest.endNs, rest.Places = p.goneNs(v), slices.Clone(v.Places)
		for i, place := range rest.Places {
			n := p.nodeOf(place.Host)
			needed := place.Room.Min(needs[n])
			rest.Places[i].Room, needs[n] = place.Room.Minus(needed), needs[n].Minus(needed)
		}
		running, p.victims = append(running, &rest), append(p.victims, &rest)
	}
	return running
}

// keep takes the room of a claim, or with by = -1 gives it back.
func (p *pass) keep(w *world, c claim, by int) {
	for n, room := range c.kept {
		n.free = n.free.Minus(room.Times(by))
	}
	for _, part := range c.layout.partsOf(w) {
		p.teamOf(w.Record.Team).take(part.w, part.total(part.w).Times(by), never)
	}
}

// followClaim places a world with a claim wherever it may start now, or lets it wait for its
// victims. If the claim ends, the next pass knows what has become of its room.
func (p *pass) followClaim(w *world, c claim) *reason {
	if c.isPlaced {
		return started
	}
	if c.layout == nil {
		m := &musterv1.Preempt{Place: p.message(w, &layout{})}
		p.commands, p.cut = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Preempt{Preempt: m}}), true
		return nil
	}
	p.keep(w, c, -1)
	switch {
	case p.start(w, &verdict{choice: p.choiceOf(w), team: p.teamOf(w.Record.Team)}, false) == started: // the state spares the victims
	case len(c.victims) == 0:
		p.place(w, c.layout)
	default:
		if p.keep(w, c, +1); w.Unannounced {
			p.postpone(w, musterv1.Postpone_HOSTS_UNSPECIFIED)
		}
		return p.awaits(c.victims)
	}
	p.cut = true
	return started
}

// awaits returns the reason of a world that waits for its victims.
func (p *pass) awaits(victims []*world) *reason {
	why := &reason{kind: hasVictims, isReserved: true, startsNs: p.nowNs, victims: len(victims)}
	for _, v := range victims {
		why.startsNs = max(why.startsNs, p.goneNs(v))
	}
	return why
}

// goneNs returns when a victim has ended at the latest, or a world that becomes one as soon as it
// may.
func (p *pass) goneNs(v *world) int64 {
	switch by := v.Record.Preemption; {
	case v.StopsByNs != 0 && (by != nil || p.isEnding(v)):
		return v.StopsByNs
	case by != nil:
		return by.DeadlineNs + v.stopNs
	}
	return p.protectedNs(v) + p.yieldNs(v)
}

// protectedNs returns until when min-run protects a world, and at least the present time.
func (p *pass) protectedNs(v *world) int64 {
	if p.isEnding(v) {
		return p.nowNs
	}
	return max(p.nowNs, v.placedNs+p.settings.GetMinRunNs())
}

// yieldNs returns how long a world may keep its hosts once it is preempted.
func (p *pass) yieldNs(v *world) int64 { return p.settings.GetPreemptWaitNs() + v.stopNs }

// isEnding reports whether v stops for good, and a preemption would not make that quicker.
func (p *pass) isEnding(v *world) bool {
	if !v.hasEnd {
		return false
	}
	_, cutsGrace := fsm.MaxGrace(p.settings)
	return !cutsGrace || v.StopsByNs <= p.nowNs+p.yieldNs(v)
}
