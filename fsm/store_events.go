package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Where events are kept.
//
// A ring is a list of the latest events, oldest first. One event can be in several rings:
//
//	ring           has                             its size is
//	the cluster    every event                     the setting events
//	a world        the events of that generation   the setting world-events
//	audit          access, settings and restores   maxAuditEvents
//
// Each living or ended world has its own ring, so that a noisy world does not displace the events
// of a quiet one. No world can displace audit events, and no restore replaces them. The events of
// execs have room of their own in a world's ring, since a script may poll a job all day.
//
// The numbers of events have gaps, since other things draw numbers too. So an event also has two
// positions, which count 1, 2, 3 … in the cluster and in its world. Receivers confirm positions
// (rules_log_notify.go). Watchers use numbers: the core record has the last number that the
// cluster's ring has dropped, and the same for the audit ring.
//
// A world can be forgotten while its receiver is down. Its unconfirmed events then move from its
// ring to a backlog, which only the leader reads. The backlog ends when they are confirmed or given
// up. Rules before eventsOutliveWorlds dropped those events with the world.
//
// The script notify.txt and the tests named TestBacklog show backlogs.

// storeEvent completes an event that has its number, and adds it to its rings. worldHasRing is
// false if the event's world has no record.
func (s *State) storeEvent(e *musterv1.Event, worldHasRing bool) {
	s.completeEvent(e, worldHasRing)
	surplus := len(s.events.cluster) + 1 - int(s.core.Settings.GetEvents())
	s.noteDroppedEvents(s.events.cluster, surplus)
	s.addToRings(e, worldHasRing)
	switch e.Kind {
	case musterv1.Event_KIND_ACCESS, musterv1.Event_KIND_SETTINGS, musterv1.Event_KIND_RESTORED:
		s.addAuditEvent(e)
	}
	s.announceEvent(e)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Event{Event: e}})
}

// completeEvent sets the times, the team, the job, the caller and the positions of an event, and
// truncates its text.
func (s *State) completeEvent(e *musterv1.Event, worldHasRing bool) {
	e.ClockNs = s.core.ClockNs
	e.WallMs = s.entry.wallMs
	if w := s.byGeneration[e.Generation]; w != nil {
		e.Team = w.rec.Team
		e.Job = w.rec.Replica.GetJob()
	}
	// A command can cause events of another team, as when a stop makes room for that team's world.
	// Those events do not name the caller.
	isOfCluster := e.World == "" && e.Job == ""
	if isOfCluster || s.entry.rights.covers(e.Team) {
		e.Caller = s.entry.caller
	}
	e.Text = clip(e.Text)
	e.Position = lastPosition(s.events.cluster, 0) + 1
	if worldHasRing && e.World != "" {
		e.WorldPosition = lastPosition(s.events.worlds[e.Generation], e.Generation) + 1
	}
}

// noteDroppedEvents records that the cluster's ring loses the first n events of a list. It does
// nothing unless n is positive.
func (s *State) noteDroppedEvents(events []*musterv1.Event, n int) {
	if n > 0 {
		s.core.EventsDropped = max(s.core.EventsDropped, events[n-1].Number)
	}
}

// maxAuditEvents is the size of the audit ring.
const maxAuditEvents = 1000

// addAuditEvent appends e to the audit ring.
func (s *State) addAuditEvent(e *musterv1.Event) {
	if len(s.audit) == maxAuditEvents {
		s.core.AuditDropped = s.audit[0].Number
	}
	s.audit = ringAppend(s.audit, e, maxAuditEvents)
}

// resizeEvents fits the rings to changed settings or newer rules. The rings become those of a state
// that is saved and then loaded.
func (s *State) resizeEvents() {
	isEnded := make(map[uint64]bool, len(s.ended))
	for _, rec := range s.ended {
		isEnded[rec.Generation] = true
	}
	all := s.events.all()
	s.noteDroppedEvents(all, len(all)-int(s.core.Settings.GetEvents()))
	s.events = newEventLog()
	for _, e := range all {
		worldHasRing := isEnded[e.Generation] || s.byGeneration[e.Generation] != nil
		s.addToRings(e, worldHasRing)
	}
}

// Rings.

// eventLog has the rings of the cluster and of the worlds.
type eventLog struct {
	cluster []*musterv1.Event
	worlds  map[uint64][]*musterv1.Event // by generation
}

func newEventLog() eventLog { return eventLog{worlds: map[uint64][]*musterv1.Event{}} }

// addToRings appends an event to the cluster's ring, and to the ring of its world if that has one.
func (s *State) addToRings(e *musterv1.Event, worldHasRing bool) {
	l := &s.events
	l.cluster = ringAppend(l.cluster, e, int(s.core.Settings.GetEvents()))
	if !worldHasRing || e.World == "" {
		return
	}
	limit := int(s.core.Settings.GetWorldEvents())
	if s.follows(execsKeepHistory) {
		l.worlds[e.Generation] = appendAmongAlike(l.worlds[e.Generation], e, limit)
	} else {
		l.worlds[e.Generation] = ringAppend(l.worlds[e.Generation], e, limit)
	}
}

// maxExecEvents bounds the events of execs in the ring of a world, so that its history fits in one
// message.
const maxExecEvents = 100

// appendAmongAlike is ringAppend for a ring in which execs displace only execs, and other events
// only other events.
func appendAmongAlike(ring []*musterv1.Event, e *musterv1.Event, limit int) []*musterv1.Event {
	isExec := e.Kind == musterv1.Event_KIND_EXEC
	if isExec {
		limit = min(limit, maxExecEvents)
	}
	if len(ring) < limit {
		return append(ring, e)
	}
	alike, oldest := 0, 0
	for i, other := range slices.Backward(ring) {
		if (other.Kind == musterv1.Event_KIND_EXEC) == isExec {
			alike++
			oldest = i
		}
	}
	switch {
	case alike < limit:
		return append(ring, e)
	case oldest == 0:
		return append(ring[1:], e)
	}
	return append(slices.Concat(ring[:oldest], ring[oldest+1:]), e)
}

// ringAppend appends e, and keeps at most limit events. It re-slices instead of overwriting, since
// frozen states share the memory.
func ringAppend(ring []*musterv1.Event, e *musterv1.Event, limit int) []*musterv1.Event {
	if len(ring) >= limit {
		ring = ring[len(ring)-limit+1:]
	}
	return append(ring, e)
}

// ring returns the events of a world, or with generation 0 those of the cluster.
func (l *eventLog) ring(generation uint64) []*musterv1.Event {
	if generation == 0 {
		return l.cluster
	}
	return l.worlds[generation]
}

// positionOf returns the position of e in its world, or with generation 0 in the cluster.
func positionOf(e *musterv1.Event, generation uint64) uint64 {
	if generation == 0 {
		return e.Position
	}
	return e.WorldPosition
}

// lastPosition is positionOf for the last event of a ring. It returns 0 if the ring is empty.
func lastPosition(ring []*musterv1.Event, generation uint64) uint64 {
	if len(ring) == 0 {
		return 0
	}
	return positionOf(ring[len(ring)-1], generation)
}

// all returns every event once, oldest first.
func (l *eventLog) all() []*musterv1.Event { return mergeRings(l.cluster, unsorted(nil, l.worlds)) }

// mergeRings returns each event of the cluster's ring and of the worlds' rings once, oldest first.
// The order of worlds does not matter.
func mergeRings(cluster []*musterv1.Event, worlds [][]*musterv1.Event) []*musterv1.Event {
	merged := slices.Clone(cluster)
	oldestInCluster := uint64(0)
	if len(cluster) > 0 {
		oldestInCluster = cluster[0].Number
	}
	for _, ring := range worlds {
		for _, e := range ring {
			if e.Number < oldestInCluster { // the cluster's ring has all later events
				merged = append(merged, e)
			}
		}
	}
	slices.SortFunc(merged, func(a, b *musterv1.Event) int { return cmp.Compare(a.Number, b.Number) })
	return merged
}

// Backlogs.

const (
	// maxBacklogs limits the forgotten worlds whose events wait for a receiver.
	maxBacklogs = 1000
	// maxBacklogBytes limits the events of each backlog. The largest event fits.
	maxBacklogBytes = 32 << 10
)

// keepBacklog keeps the unconfirmed events of a world whose record is dropped.
func (s *State) keepBacklog(rec *musterv1.WorldRecord) {
	b := s.feedOfWorld(rec)
	events := unconfirmedEvents(b)
	if !s.follows(eventsOutliveWorlds) || len(events) == 0 {
		return
	}
	b.Events = slices.Clone(eventsThatFitBacklog(events))
	b.ForgottenUnixMs = s.entry.wallMs
	i, found := s.backlogIndex(b.Generation)
	if found || !s.fitsBacklog(b) {
		return // the world came from a damaged file, and none of its events can be posted
	}
	s.backlogs = slices.Insert(s.backlogs, i, b)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Backlog{Backlog: b}})
	if len(s.backlogs) > maxBacklogs {
		s.dropSurplusBacklog()
	}
}

// eventsThatFitBacklog returns the last events that fit in maxBacklogBytes, and at least one. The
// last events matter most, since they show how the world has ended.
func eventsThatFitBacklog(events []*musterv1.Event) []*musterv1.Event {
	bytes := sizeOfEvents(events)
	for bytes > maxBacklogBytes && len(events) > 1 {
		bytes -= proto.Size(events[0])
		events = events[1:]
	}
	return events
}

func sizeOfEvents(events []*musterv1.Event) (bytes int) {
	for _, e := range events {
		bytes += proto.Size(e)
	}
	return bytes
}

// dropSurplusBacklog drops the oldest backlog of the team that has the most, and counts its events
// as lost.
func (s *State) dropSurplusBacklog() {
	countByTeam := map[string]int{}
	for _, b := range s.backlogs {
		countByTeam[b.Team]++
	}
	greatest := greatestCount(countByTeam)
	i := slices.IndexFunc(s.backlogs, func(b *musterv1.Backlog) bool { return countByTeam[b.Team] == greatest })
	b := s.backlogs[i]
	last := lastPosition(b.Events, b.Generation)
	cause := fmt.Sprintf("the events of more than %d forgotten worlds waited for receivers", maxBacklogs)
	s.noteLostEvents(b.World, last-b.Notified, cause)
	s.advanceBacklog(i, last, 0)
}

// backlogIndex returns where the backlog of a generation is in s.backlogs, or would be.
func (s *State) backlogIndex(generation uint64) (i int, found bool) {
	return slices.BinarySearchFunc(s.backlogs, generation, func(b *musterv1.Backlog, g uint64) int {
		return cmp.Compare(b.Generation, g)
	})
}

// advanceBacklog drops the events of the i-th backlog up to a position, and stores its count of
// skipped events. If no event is left, it drops the backlog.
func (s *State) advanceBacklog(i int, position, skipped uint64) {
	b := proto.CloneOf(s.backlogs[i])
	b.Notified = position
	b.Skipped = skipped
	b.Events = unconfirmedEvents(b)
	if len(b.Events) == 0 {
		s.backlogs = slices.Delete(s.backlogs, i, i+1)
		s.entry.digest.dropped("backlog", b)
		return
	}
	s.backlogs[i] = b
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Backlog{Backlog: b}})
}

// Invariants, which store_check.go checks with those of the other tables.

// checkNotified checks that no receiver has confirmed more events than there were, and that only
// forgotten worlds have backlogs.
func (s *State) checkNotified() error {
	if s.core.Notified > lastPosition(s.events.cluster, 0) {
		return fmt.Errorf("the cluster's receiver has confirmed %d events, which is too many", s.core.Notified)
	}
	worlds := slices.Clone(s.ended)
	for _, w := range s.worldsFrom("") {
		worlds = append(worlds, w.rec)
	}
	for _, rec := range worlds {
		if rec.Notified > lastPosition(s.events.worlds[rec.Generation], rec.Generation) {
			return fmt.Errorf("the receiver of world %s has confirmed %d events, which is too many",
				rec.World, rec.Notified)
		}
		if _, found := s.backlogIndex(rec.Generation); found {
			return fmt.Errorf("world %s has a record and a backlog", rec.World)
		}
	}
	return s.checkBacklogs()
}

// checkBacklogs checks that each backlog has something to post, within the bounds.
func (s *State) checkBacklogs() error {
	allowed := maxBacklogs
	if !s.follows(eventsOutliveWorlds) {
		allowed = 0
	}
	if len(s.backlogs) > allowed {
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

// fitsBacklog reports whether the state may store b.
func (s *State) fitsBacklog(b *musterv1.Backlog) bool {
	isOfWorld := b.Generation != 0 && b.Generation <= s.core.Generation
	hasUnconfirmed := b.Notified < lastPosition(b.Events, b.Generation)
	if !isOfWorld || !hasUnconfirmed {
		return false
	}
	if b.Url == "" || ValidateReceiver(b.Url) != nil {
		return false
	}
	return fitsWorldName(b.World) && len(b.Team) <= MaxName && fits(b, 2*maxBacklogBytes)
}
