package scheduler

import (
	"slices"

	"muster/fsm"
)

// One change can let many worlds preempt, and a pass for each of them would take long in a large
// pool. So a pass goes on after a simple preemption (isSimple). It then counts that claim as the
// next pass would, and may only preempt for further worlds. Any other decision is dropped, and left
// to the next pass, which reads the claims from the state. That pass also offers the room that
// victims leave over to the worlds whose kinds have already failed in this one.
//
// Tests: TestPreempt_ForManyWorldsInOnePlan, TestPreempt_InOnePlanSharesAVictim.

// preemption is a decision of preempt.
type preemption struct {
	victims []*world
	layout  *layout
}

// goOnAfter lets the pass continue after w has preempted, or else cuts it.
func (p *pass) goOnAfter(w *world, v *verdict, decided preemption) {
	p.preemptions++
	kept, hasRoom := p.measureClaim(w, decided.layout, decided.victims)
	if !hasRoom || !p.isSimple(w, decided) {
		p.cut = true
		return
	}
	c := claim{layout: decided.layout, victims: decided.victims, kept: kept}
	p.keepClaim(w, c, +1)
	isVictim := func(o *world) bool { return slices.ContainsFunc(c.victims, o.is) }
	p.running = slices.DeleteFunc(p.running, isVictim)
	for _, expected := range p.expectAfterClaim(w, c) {
		p.running = replace(p.running, nil, expected, compareEnds)
	}
	p.preempted = append(p.preempted, c.victims...)
	p.candidates, p.ports = nil, nil // both are found again
	v.cannotPreempt = false          // the next world of its kind may find other victims
}

// isSimple reports whether a preemption changes nothing but the room of its own worlds. The pass
// does not track what becomes of reservations, loans, and jobs with several worlds.
func (p *pass) isSimple(w *world, decided preemption) bool {
	isReserved := func(n *node) bool { return n != nil && n.reservation != nil }
	isOnReservedHost := func(place fsm.PoolPlace) bool { return isReserved(p.nodeOf(place.Host)) }
	isEntangled := func(v *world) bool {
		wantsHosts := len(v.Vacant) > 0 || v.Record.Growth != nil
		return wantsHosts || len(v.lenders) > 0 || v.hasEnd || hasSiblings(v) || slices.ContainsFunc(v.Places, isOnReservedHost)
	}
	return w.isPlain() && w.gang == nil && !hasSiblings(w) &&
		!slices.ContainsFunc(decided.victims, isEntangled) &&
		!slices.ContainsFunc(decided.layout.nodes, isReserved)
}

// visitToPreempt is visit after a preemption of this pass.
func (p *pass) visitToPreempt(position int) *reason {
	commands, preemptions := len(p.commands), p.preemptions
	why := p.visit(position)
	if len(p.commands) > commands && p.preemptions == preemptions {
		p.commands = p.commands[:commands]
		p.cut = true
		return nil
	}
	return why
}

// hasSiblings reports whether w is a replica of a job with roles.
func hasSiblings(w *world) bool { return w.Role != fsm.PoolRole{} }
