package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Emitting events.
//
// An event records something that has happened, for watchers, histories and receivers. Each event
// has a number, and events are stored in the order of their numbers (store_events.go). The digest
// covers them, so their texts are part of the rules.
//
// Most events are stored at once, by emit. But thousands of ranks may join, start or end in one
// entry, and an event for each would displace all others. So such ranks share an event: gatherEvent
// opens one for their world, and adds each further rank that has changed alike. Each rank draws a
// number, and the event gets the last one.
//
// emitGathered closes and stores all open events. It runs at these points, so that the order of
// events stays that of their causes:
//
//   - before any other event is emitted;
//   - when a rank does not fit the open event of its world (gathering.accepts);
//   - between two commands, unless both may share events (sharesEvents);
//   - at the end of the entry.
//
// Script: shared_events.txt.

// emit gives an event a number and the time, truncates its text, and stores it.
func (s *State) emit(e *musterv1.Event) { s.emitEvent(e, true) }

// emitEvent is emit for any world. worldHasRing is false if the event's world has no record, and so
// no ring for its events.
func (s *State) emitEvent(e *musterv1.Event, worldHasRing bool) {
	s.emitGathered()
	e.Number = s.draw()
	s.storeEvent(e, worldHasRing)
}

// emitWorld emits an event about w as a whole.
func (s *State) emitWorld(w *world, kind musterv1.Event_Kind, text string) {
	s.emit(&musterv1.Event{Kind: kind, World: w.rec.World, Generation: w.rec.Generation, Text: text})
}

// emitMember emits an event about one member of w.
func (s *State) emitMember(w *world, kind musterv1.Event_Kind, rec *record, text string) {
	e, _ := eventOfMembers(w.rec, kind, rec)
	e.Text = text
	s.emit(e)
}

// emitMembers emits an event about members of w. Their ranks must ascend.
func (s *State) emitMembers(w *world, kind musterv1.Event_Kind, role musterv1.Role, ranks []uint32, text string) {
	e := eventOfRanks(w.rec, kind, role, ranks)
	e.Text = text
	s.emit(e)
}

// emitDropped emits the event that the record of a world was dropped. The world's ring is gone with
// its record, so only the cluster's ring gets the event. what completes the text after the name.
func (s *State) emitDropped(rec *musterv1.WorldRecord, what string, deleted bool) {
	e := &musterv1.Event{
		Kind: musterv1.Event_KIND_WORLD_DROPPED, World: rec.World, Generation: rec.Generation, Team: rec.Team,
		Text: s.jobText("world %s %s", rec.World, what),
		Drop: s.describeWorldDrop(rec),
		Job:  rec.Replica.GetJob(),
	}
	if deleted && rec.Replica != nil && s.follows(dropsNameDeletedParts) {
		e.Drop.PartDeleted = true
	}
	s.emitEvent(e, false)
}

// Events that ranks share.

// gathering is an open event, which more ranks of its world can join.
type gathering struct {
	common  rankChange
	world   *world
	number  uint64 // the number that the last rank has drawn
	members []*record
}

// rankChange is what the ranks of a shared event have in common.
type rankChange struct {
	kind          musterv1.Event_Kind
	health        musterv1.Health
	exit          exitKey
	before, after string // the text around the names of the machines
}

// gatherEvent adds a rank to the open event of its world, or opens an event. The text of the event
// names the machines of its ranks between before and after.
func (s *State) gatherEvent(w *world, kind musterv1.Event_Kind, rec *record, before, after string) {
	c := rankChange{kind: kind, health: rec.health, exit: exitKeyOf(rec.extras().exit), before: before, after: after}
	if w.gathering != nil && !w.gathering.accepts(c, rec) {
		s.emitGathered()
	}
	if w.gathering == nil {
		w.gathering = &gathering{common: c, world: w}
		s.entry.gathered = append(s.entry.gathered, w.gathering)
	}
	w.gathering.number = s.draw()
	w.gathering.members = append(w.gathering.members, rec)
}

// accepts reports whether a rank with the change c may join the event. Failed ranks share an event
// only if they are on the same machine.
func (g *gathering) accepts(c rankChange, rec *record) bool {
	if g.common != c {
		return false
	}
	return rec.health != musterv1.Health_HEALTH_FAILED || rec.machine() == g.members[0].machine()
}

// emitGathered closes the open events of all worlds, and stores them in the order of their numbers.
func (s *State) emitGathered() {
	open := s.entry.gathered
	s.entry.gathered = nil
	slices.SortFunc(open, func(a, b *gathering) int { return cmp.Compare(a.number, b.number) })
	for _, g := range open {
		g.world.gathering = nil
		e, machines := eventOfMembers(g.world.rec, g.common.kind, g.members...)
		e.Number = g.number
		e.Text = g.common.before + printNames(machines) + g.common.after
		s.storeEvent(e, true)
	}
}

// sharesEvents reports whether events may stay open across a command. Such a command has no named
// caller, and neither reads nor replaces the rings of events.
func sharesEvents(c *musterv1.Command) bool {
	switch c.Body.(type) {
	case *musterv1.Command_Join, *musterv1.Command_Hello, *musterv1.Command_Answers, *musterv1.Command_Report:
		return true
	}
	return false
}

// Building events about members.

// eventOfMembers returns an event without a text about members that have the same health and exit.
// It also returns their machines, sorted. The event names a machine or an incarnation only if there
// is just one.
func eventOfMembers(
	w *musterv1.WorldRecord, kind musterv1.Event_Kind, members ...*record,
) (e *musterv1.Event, machines []string) {
	ranks := make([]uint32, len(members))
	for i, rec := range members {
		ranks[i] = rec.rank
		// Neighbours usually share a machine. Skipping those keeps the list short for the sort.
		if i == 0 || rec.machine() != members[i-1].machine() {
			machines = append(machines, rec.machine())
		}
	}
	slices.Sort(ranks)
	ranks = slices.Compact(ranks)
	slices.Sort(machines)
	machines = slices.Compact(machines)

	last := members[len(members)-1]
	e = eventOfRanks(w, kind, last.role(), ranks)
	e.Health = last.health
	e.Exit = exitKeyOf(last.extras().exit).message()
	if len(machines) == 1 {
		e.Machine = machines[0]
	}
	if len(ranks) == 1 {
		e.Incarnation = last.incarnation
	}
	return e, machines
}

// maxEventRanks limits the packed ranks of an event, in bytes. Thousands of ranks fit even if none
// are adjacent.
const maxEventRanks = 16 << 10

// eventOfRanks returns an event without a text about ranks, which must ascend. The event lists the
// lowest ranks that fit, and counts the others.
func eventOfRanks(
	w *musterv1.WorldRecord, kind musterv1.Event_Kind, role musterv1.Role, ranks []uint32,
) *musterv1.Event {
	listed, more := id.CutRuns(id.AppendRuns(nil, ranks), maxEventRanks)
	return &musterv1.Event{
		Kind: kind, Job: w.Replica.GetJob(), World: w.World, Generation: w.Generation, Team: w.Team,
		Role: role, Ranks: listed, MoreRanks: more,
	}
}

// exitKey is a comparable form of an exit. It has only how the program ended, and not its last
// lines. The zero value stands for nil.
type exitKey struct {
	known, lost  bool
	code, signal uint32
	failure      string
}

func exitKeyOf(e *musterv1.Exit) exitKey {
	return exitKey{
		known: e != nil, lost: e.GetLost(),
		code: e.GetCode(), signal: e.GetSignal(), failure: e.GetFailure(),
	}
}

// message returns the exit that k stands for.
func (k exitKey) message() *musterv1.Exit {
	if !k.known {
		return nil
	}
	return &musterv1.Exit{Lost: k.lost, Code: k.code, Signal: k.signal, Failure: k.failure}
}
