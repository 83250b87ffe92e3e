package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"

	"muster/fsm/id"
)

// eventLog keeps recent events: a ring for the cluster, and one for each living or ended world, so
// that a noisy world does not displace the events of a quiet one.
type eventLog struct {
	cluster []*musterv1.Event            // oldest first
	worlds  map[uint64][]*musterv1.Event // by generation
}

func newEventLog() eventLog { return eventLog{worlds: map[uint64][]*musterv1.Event{}} }

// ringAppend appends e and keeps at most limit events. It re-slices instead of overwriting, since
// frozen states share the memory.
func ringAppend(ring []*musterv1.Event, e *musterv1.Event, limit int) []*musterv1.Event {
	if len(ring) >= limit {
		ring = ring[len(ring)-limit+1:]
	}
	return append(ring, e)
}

// add stores an event. known reports whether its world has a ring.
func (l *eventLog) add(e *musterv1.Event, settings *musterv1.Settings, known bool) {
	l.cluster = ringAppend(l.cluster, e, int(settings.GetEvents()))
	if known && e.World != "" {
		l.worlds[e.Generation] = ringAppend(l.worlds[e.Generation], e, int(settings.GetWorldEvents()))
	}
}

// ring returns the events of a world, or with generation 0 those of the cluster.
func (l *eventLog) ring(generation uint64) []*musterv1.Event {
	if generation == 0 {
		return l.cluster
	}
	return l.worlds[generation]
}

// lastPosition returns the position of the last event of a ring among those of its world, or with
// generation 0 of the cluster; 0 if there was no event.
func lastPosition(ring []*musterv1.Event, generation uint64) uint64 {
	if len(ring) == 0 {
		return 0
	}
	return positionOf(ring[len(ring)-1], generation)
}

func positionOf(e *musterv1.Event, generation uint64) uint64 {
	if generation == 0 {
		return e.Position
	}
	return e.WorldPosition
}

// all returns every event once, oldest first.
func (l *eventLog) all() []*musterv1.Event { return mergeRings(l.cluster, unsorted(nil, l.worlds)) }

// mergeRings returns the events of the cluster's ring and of the worlds' rings once, oldest first.
func mergeRings(cluster []*musterv1.Event, worlds [][]*musterv1.Event) []*musterv1.Event {
	out := slices.Clone(cluster)
	oldest := uint64(0)
	if len(out) > 0 {
		oldest = out[0].Number
	}
	for _, ring := range worlds {
		for _, e := range ring {
			if e.Number < oldest { // the cluster's ring has all others
				out = append(out, e)
			}
		}
	}
	slices.SortFunc(out, func(a, b *musterv1.Event) int { return cmp.Compare(a.Number, b.Number) })
	return out
}

// eventsAfter returns the part of a ring with greater numbers.
func eventsAfter(ring []*musterv1.Event, number uint64) []*musterv1.Event {
	i, found := slices.BinarySearchFunc(ring, number, func(e *musterv1.Event, n uint64) int { return cmp.Compare(e.Number, n) })
	if found {
		i++
	}
	return ring[i:]
}

// Events returns the stored events after a number, oldest first. If generation is not 0, it returns
// those of that world.
func (s *State) Events(generation, after uint64) []*musterv1.Event {
	return slices.Clone(eventsAfter(s.events.ring(generation), after))
}

// resizeEvents fits the rings to changed settings. The result is that of a state that is saved and
// loaded with them.
func (s *State) resizeEvents() {
	ended := make(map[uint64]bool, len(s.ended))
	for _, rec := range s.ended {
		ended[rec.Generation] = true
	}
	all := s.events.all()
	s.noteDropped(all, len(all)-int(s.core.Settings.GetEvents()))
	s.events = newEventLog()
	for _, e := range all {
		s.events.add(e, s.core.Settings, ended[e.Generation] || s.byGeneration[e.Generation] != nil)
	}
}

// noteDropped records that the cluster's ring loses the first n events of a list.
func (s *State) noteDropped(events []*musterv1.Event, n int) {
	if n > 0 {
		s.core.EventsDropped = max(s.core.EventsDropped, events[n-1].Number)
	}
}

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

// storeEvent completes and stores an event that has its number.
func (s *State) storeEvent(e *musterv1.Event, known bool) {
	e.ClockNs = s.core.ClockNs
	e.WallMs = s.entry.wallMs
	if w := s.byGeneration[e.Generation]; w != nil {
		e.Team, e.Job = w.rec.Team, w.rec.Replica.GetJob()
	}
	if e.World == "" && e.Job == "" || s.entry.rights.covers(e.Team) { // a stop can make room for the world of another team
		e.Caller = s.entry.caller
	}
	e.Text = clip(e.Text)
	e.Position = lastPosition(s.events.cluster, 0) + 1
	if known && e.World != "" {
		e.WorldPosition = lastPosition(s.events.worlds[e.Generation], e.Generation) + 1
	}
	s.noteDropped(s.events.cluster, len(s.events.cluster)+1-int(s.core.Settings.GetEvents()))
	s.events.add(e, s.core.Settings, known)
	switch e.Kind {
	case musterv1.Event_KIND_ACCESS, musterv1.Event_KIND_SETTINGS, musterv1.Event_KIND_RESTORED:
		if len(s.audit) == maxAudit {
			s.core.AuditDropped = s.audit[0].Number
		}
		s.audit = ringAppend(s.audit, e, maxAudit)
	}
	s.notifyLater(e)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Event{Event: e}})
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

// AuditNumber returns the number of the last audit event. It changes whenever rights do.
func (s *State) AuditNumber() uint64 {
	if len(s.audit) == 0 {
		return 0
	}
	return s.audit[len(s.audit)-1].Number
}
