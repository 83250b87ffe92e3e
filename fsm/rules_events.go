package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// emit gives an event a number and the time, truncates its text, and stores it.
func (s *State) emit(e *musterv1.Event) { s.emitOf(e, true) }

// emitDropped emits an event about a world that no longer has a record, and so no ring.
func (s *State) emitDropped(rec *musterv1.WorldRecord, what string) {
	s.emitOf(&musterv1.Event{
		Kind: musterv1.Event_KIND_WORLD_DROPPED, World: rec.World, Generation: rec.Generation, Team: rec.Team, Text: "world " + rec.World + " " + what,
		Drop: s.dropOf(rec), Job: rec.Replica.GetJob(),
	}, false)
}

func (s *State) emitOf(e *musterv1.Event, known bool) {
	s.emitGathered()
	e.Number = s.draw()
	s.storeEvent(e, known)
}

// emitWorld emits an event about w as a whole.
func (s *State) emitWorld(w *world, kind musterv1.Event_Kind, text string) {
	s.emit(&musterv1.Event{Kind: kind, World: w.rec.World, Generation: w.rec.Generation, Text: text})
}

// emitMember emits an event about one member of w.
func (s *State) emitMember(w *world, kind musterv1.Event_Kind, rec *record, text string) {
	e, _ := eventOf(w.rec, kind, rec)
	e.Text = text
	s.emit(e)
}

// emitMembers emits an event about members of w. Their ranks must ascend.
func (s *State) emitMembers(w *world, kind musterv1.Event_Kind, role musterv1.Role, ranks []uint32, text string) {
	e := eventOfRanks(w.rec, kind, role, ranks)
	e.Text = text
	s.emit(e)
}

// eventOfRanks returns an event without a text. The ranks must ascend.
func eventOfRanks(w *musterv1.WorldRecord, kind musterv1.Event_Kind, role musterv1.Role, ranks []uint32) *musterv1.Event {
	first, more := id.CutRuns(id.AppendRuns(nil, ranks), maxEventRanks)
	return &musterv1.Event{
		Kind: kind, Job: w.Replica.GetJob(), World: w.World, Generation: w.Generation, Team: w.Team, Role: role, Ranks: first, MoreRanks: more,
	}
}

// maxEventRanks limits the packed ranks of an event, in bytes. Thousands of ranks fit even if none
// are adjacent.
const maxEventRanks = 16 << 10

// maxAudit is the size of the ring of audit events, which no world can flush and no restore
// replaces.
const maxAudit = 1000

// Ranks of a world that join, start or end alike in one entry share an event. Each rank draws a
// number, and the event gets the last one. Any other event first stores the gathered ones, so the
// order of events stays that of their causes.

// change is what the ranks of a gathered event have in common.
type change struct {
	kind          musterv1.Event_Kind
	health        musterv1.Health
	exit          exitKey
	before, after string // the text around the names of the machines
}

// gathering is an event that more ranks can join.
type gathering struct {
	change
	world   *world
	number  uint64
	members []*record
}

// gather adds a rank to the open event of its world, or opens one. The text of the event names the
// machines between before and after.
func (s *State) gather(w *world, kind musterv1.Event_Kind, rec *record, before, after string) {
	c := change{kind, rec.health, exitKeyOf(rec.extras().exit), before, after}
	if g := w.gathering; g != nil && (g.change != c || rec.health == musterv1.Health_HEALTH_FAILED && rec.machine() != g.members[0].machine()) {
		s.emitGathered()
	}
	if w.gathering == nil {
		w.gathering = &gathering{change: c, world: w}
		s.entry.gathered = append(s.entry.gathered, w.gathering)
	}
	w.gathering.number, w.gathering.members = s.draw(), append(w.gathering.members, rec)
}

// emitGathered stores the open events.
func (s *State) emitGathered() {
	open := s.entry.gathered
	s.entry.gathered = nil
	slices.SortFunc(open, func(a, b *gathering) int { return cmp.Compare(a.number, b.number) })
	for _, g := range open {
		g.world.gathering = nil
		e, machines := eventOf(g.world.rec, g.kind, g.members...)
		e.Number, e.Text = g.number, g.before+printNames(machines)+g.after
		s.storeEvent(e, true)
	}
}

// sharesEvents reports whether events may stay open across a command. Such a command has no named
// caller, and neither reads nor replaces the rings.
func sharesEvents(c *musterv1.Command) bool {
	switch c.Body.(type) {
	case *musterv1.Command_Join, *musterv1.Command_Hello, *musterv1.Command_Answers, *musterv1.Command_Report:
		return true
	}
	return false
}

// eventOf returns an event without a text about members that have the same health and exit. It also
// returns their machines, sorted.
func eventOf(w *musterv1.WorldRecord, kind musterv1.Event_Kind, members ...*record) (e *musterv1.Event, machines []string) {
	ranks := make([]uint32, len(members))
	for i, rec := range members {
		if ranks[i] = rec.rank; i == 0 || rec.machine() != members[i-1].machine() {
			machines = append(machines, rec.machine())
		}
	}
	slices.Sort(ranks)
	slices.Sort(machines)
	ranks, machines = slices.Compact(ranks), slices.Compact(machines)
	last := members[len(members)-1]
	e = eventOfRanks(w, kind, last.role(), ranks)
	e.Health, e.Exit = last.health, exitKeyOf(last.extras().exit).message()
	if len(machines) == 1 {
		e.Machine = machines[0]
	}
	if len(ranks) == 1 {
		e.Incarnation = last.incarnation
	}
	return e, machines
}

// exitKey is a comparable form of an exit without its last lines. The zero value stands for nil.
type exitKey struct {
	known, lost  bool
	code, signal uint32
	failure      string
}

func exitKeyOf(e *musterv1.Exit) exitKey {
	return exitKey{e != nil, e.GetLost(), e.GetCode(), e.GetSignal(), e.GetFailure()}
}

func (k exitKey) message() *musterv1.Exit {
	if !k.known {
		return nil
	}
	return &musterv1.Exit{Lost: k.lost, Code: k.code, Signal: k.signal, Failure: k.failure}
}
