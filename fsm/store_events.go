package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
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

// A world can be forgotten while its receiver is down. Its unconfirmed events then move to a
// backlog, which only the leader reads. The backlog ends when they are confirmed or given up.

const (
	// maxBacklogs limits the forgotten worlds whose events wait for a receiver.
	maxBacklogs = 1000
	// maxBacklogBytes limits the events of each. The largest event fits.
	maxBacklogBytes = 32 << 10
)

// keepBacklog keeps the unconfirmed events of a world whose record is dropped. If they are too
// many, it keeps the last ones, which tell how the world has ended.
func (s *State) keepBacklog(rec *musterv1.WorldRecord) {
	b := s.feedOf(rec)
	events := unconfirmed(b)
	if !s.follows(eventsOutliveWorlds) || len(events) == 0 {
		return
	}
	for bytes := sizeOfEvents(events); bytes > maxBacklogBytes && len(events) > 1; events = events[1:] {
		bytes -= proto.Size(events[0])
	}
	b.Events, b.ForgottenUnixMs = slices.Clone(events), s.entry.wallMs
	i, found := s.backlogIndex(b.Generation)
	if found || !s.fitsBacklog(b) {
		return // the world came from a damaged file, and nothing of it can be posted
	}
	s.backlogs = slices.Insert(s.backlogs, i, b)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Backlog{Backlog: b}})
	if len(s.backlogs) > maxBacklogs {
		s.dropSurplusBacklog()
	}
}

func sizeOfEvents(events []*musterv1.Event) (bytes int) {
	for _, e := range events {
		bytes += proto.Size(e)
	}
	return bytes
}

// dropSurplusBacklog drops the oldest backlog of the team that has the most.
func (s *State) dropSurplusBacklog() {
	held := map[string]int{}
	for _, b := range s.backlogs {
		held[b.Team]++
	}
	greatest := most(held)
	i := slices.IndexFunc(s.backlogs, func(b *musterv1.Backlog) bool { return held[b.Team] == greatest })
	b := s.backlogs[i]
	last := lastPosition(b.Events, b.Generation)
	s.noteLoss(b.World, last-b.Notified, fmt.Sprintf("the events of more than %d forgotten worlds waited for receivers", maxBacklogs))
	s.advanceBacklog(i, last, 0)
}

// backlogIndex returns where the backlog of a generation is in s.backlogs, or would be.
func (s *State) backlogIndex(generation uint64) (i int, found bool) {
	return slices.BinarySearchFunc(s.backlogs, generation, func(b *musterv1.Backlog, g uint64) int { return cmp.Compare(b.Generation, g) })
}

// advanceBacklog drops the events of the i-th backlog up to a position, and the backlog with its
// last event.
func (s *State) advanceBacklog(i int, position, skipped uint64) {
	b := proto.CloneOf(s.backlogs[i])
	b.Notified, b.Skipped = position, skipped
	b.Events = unconfirmed(b)
	if len(b.Events) == 0 {
		s.backlogs = slices.Delete(s.backlogs, i, i+1)
		s.entry.digest.dropped("backlog", b)
		return
	}
	s.backlogs[i] = b
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Backlog{Backlog: b}})
}

// checkBacklogs checks that each backlog has something to post, within the bounds.
func (s *State) checkBacklogs() error {
	if len(s.backlogs) > maxBacklogs || len(s.backlogs) > 0 && !s.follows(eventsOutliveWorlds) {
		return fmt.Errorf("%d backlogs: %w", len(s.backlogs), errBounds)
	}
	for _, b := range s.backlogs {
		if err := s.checkRing(b.Events, b.Generation); err != nil {
			return err
		}
		if !s.fitsBacklog(b) {
			return fmt.Errorf("the backlog of generation %d: %w", b.Generation, errBounds)
		}
	}
	return nil
}

func (s *State) fitsBacklog(b *musterv1.Backlog) bool {
	return b.Generation != 0 && b.Generation <= s.core.Generation && b.Notified < lastPosition(b.Events, b.Generation) &&
		b.Url != "" && ValidateReceiver(b.Url) == nil && fitsWorldName(b.World) && len(b.Team) <= MaxName && fits(b, 2*maxBacklogBytes)
}
