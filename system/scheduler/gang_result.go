package scheduler

import (
	"cmp"
	"fmt"
	"sync"

	"muster/fsm"
)

// Users know the members of a gang by name, and not the world that stands for them. So a Result
// lists the members, and all of them share one explanation. It is composed when it is first read,
// since that may take a search.
//
// If the gang lacks room on hosts, the first of these that applies is the explanation (whyNoRoom):
//
//  1. A member would not fit even alone in an idle pool.
//  2. The members need hosts or GPUs that are out of service, could never fit together, or the
//     search for a division has given up.
//  3. They would have too many places.
//  4. The free room is too little at present: for all members together, or for one of them.
//
// Any other reason is explained as for a single world.
//
// Tests: TestGang_WaitsUntilAllFit, TestGang_SaysWhyItCanNeverRun.

// gangExplanation is what the members of a waiting gang share in a Result.
type gangExplanation struct {
	w    *world // stands for the gang
	once sync.Once
	text string

	misfitOnce sync.Once
	misfit     string // see whyGangIsImpossible
}

// listMembers replaces each gang in a queue with its members.
func listMembers(queue []Waiting) (listed []Waiting) {
	for _, entry := range queue {
		if entry.world.gang == nil {
			listed = append(listed, entry)
			continue
		}
		if entry.reason != nil {
			why := *entry.reason // other gangs of its kind may share the original
			why.together = &gangExplanation{w: entry.world}
			entry.reason = &why
		}
		for _, m := range entry.world.gang.members {
			listed = append(listed, Waiting{world: m, reason: entry.reason})
		}
	}
	return listed
}

// whyTogether explains why a gang waits. It may name a member, since all have the same owner.
func (r *Result) whyTogether(why *reason) string {
	t := why.together
	t.once.Do(func() {
		t.text = fmt.Sprintf("%d replicas start together: ", len(t.w.gang.members))
		if why.kind == lacksRoom && why.restraints == 0 {
			t.text += r.whyNoRoom(t.w, why)
		} else {
			t.text += r.why(t.w, why)
		}
	})
	return t.text
}

// whyNoRoom describes the room that a gang lacks, at present or for ever.
func (r *Result) whyNoRoom(w *world, why *reason) string {
	var need fsm.Room
	for _, members := range w.gang.groups {
		m := members[0]
		if !r.fitsAlone(m) {
			return fmt.Sprintf("%s cannot run: %s", m.Record.World, r.whyNever(m))
		}
		need = need.Plus(m.need().Times(len(members)))
	}
	sum := plural(int(need.Slots), "slot")
	if need.GPUs+need.MilliCPUs+need.Memory > 0 {
		sum += " with " + printEach(need)
	}
	outOfService := r.outOfServiceFor(w.gang)
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.pass.divide(search{w: w, hosts: r.pass.choiceOf(w).all, room: idleView}, w.gang.groups)
	switch {
	case !d.fits && outOfService != "":
		return fmt.Sprintf("they need %s, and the hosts in service cannot take them all; %s", sum, outOfService)
	case d.isImpossible:
		return fmt.Sprintf("each would fit alone, but they could never fit together, even if all hosts were idle; they need %s", sum)
	case !d.fits:
		return fmt.Sprintf("each would fit alone, but no way was found to fit them together, even if all hosts were idle; they need %s", sum)
	case d.places() > maxGangPlaces:
		return fmt.Sprintf("they would have %d groups of ranks: at most %d, so raise --procs-per-host", d.places(), maxGangPlaces)
	}
	fallback := fmt.Sprintf("they need %s; enough is free, but not on hosts that can take them all", sum)
	return cmp.Or(r.pass.describeShortageOfGang(w.gang, need), fallback) + printReservation(why)
}

// describeShortageOfGang names what a gang lacks of the free room. It returns "" if the counts show
// no shortage.
func (p *pass) describeShortageOfGang(g *gang, need fsm.Room) string {
	var censuses []*census
	rooms := make([]fsm.Room, len(p.nodes)) // what each host has for any member
	for _, members := range g.groups {
		c := p.freeCensus(members[0])
		c.multiply(len(members))
		for _, s := range c.hosts {
			rooms[s.index] = rooms[s.index].Max(s.room)
		}
		censuses = append(censuses, c)
	}
	var total fsm.Room
	for _, room := range rooms {
		total = total.Plus(room)
	}
	if len(lacking(total, need)) > 0 {
		return printShares(total, need, false)
	}
	for _, c := range censuses {
		if text := c.describe(); text != "" {
			return fmt.Sprintf("for %s, %s", cmp.Or(c.w.Record.Replica.GetRole(), c.w.Record.World), text)
		}
	}
	return ""
}

// fitsAlone reports whether a member would fit if all hosts were idle.
func (r *Result) fitsAlone(m *world) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pass.fits(search{w: m, hosts: r.pass.choiceOf(m).all, room: idleView})
}
