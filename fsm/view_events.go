package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Reading events.
//
// Three kinds of readers get events from the rings of store_events.go:
//
//	reader                   calls        gets
//	a watcher                Watch        the cluster's or the audit events after a number
//	a reader of one world    History      each known generation of the name, with its events
//	the leader's notifier    NextNotice   the events that a receiver has not confirmed
//
// Watchers and readers get only what their rights let them see. Apply waits for all readers, so
// each answer is limited by a count and by a size. A first item that alone exceeds the size is
// still returned, so a reader always advances.
//
// A watcher never misses an event unknowingly. If the ring has dropped events after its number, or
// the state was restored since, the answer reports that instead of events.
//
// The script notify.txt shows notices. history_watching_test.go checks what watchers receive.

// The limits of one answer to a watcher.
const (
	maxWatched      = 500     // the events that it has
	maxWatchedBytes = 1 << 20 // their size
	maxScanned      = 5000    // the events that it visits, including those that it omits
)

// beforeFirstEvent is the WatchRequest.From that asks for all events. Their numbers are greater.
const beforeFirstEvent = 1

// Watch returns the next events after q.From, which may be none. The watcher continues from the
// number in the answer: at once if the state's number is greater, otherwise when an entry has been
// applied.
func (s *State) Watch(r Rights, q *musterv1.WatchRequest) *musterv1.WatchResponse {
	from := q.GetFrom()
	ring, lastDropped := s.events.cluster, s.core.EventsDropped
	if q.GetAccess() {
		ring, lastDropped = s.audit, s.core.AuditDropped
	}
	// Audit events outlast a restore. Without a restore, a number before the epoch is from a cluster
	// that this one has replaced, unless it only asks for all events.
	wantsWholeHistory := from == beforeFirstEvent && s.core.RestoreEpoch == 0
	isOfOtherHistory := from < s.core.Epoch && !q.GetAccess() && !wantsWholeHistory
	out := &musterv1.WatchResponse{Number: from, ClockNs: s.core.ClockNs}
	switch {
	case from == 0: // the watcher wants only future events
		out.Number = s.core.Number
	case from >= s.core.Number:
		return out // nothing is new; a greater number may come from a node that is ahead of this one
	case isOfOtherHistory:
		out.Restored = s.core.Epoch
	case from < lastDropped:
		out.Compacted = lastDropped
	default:
		s.addWatchedEvents(out, r, q, eventsAfter(ring, from))
	}
	return out
}

// addWatchedEvents adds to out those of events that the watcher wants and may see, up to the limits
// of an answer. It sets out.Number to the number from which the watcher continues.
func (s *State) addWatchedEvents(
	out *musterv1.WatchResponse, r Rights, q *musterv1.WatchRequest, events []*musterv1.Event,
) {
	filter := watchFilter{names: setOf(q.Worlds), kinds: setOf(q.Kinds), job: q.Job}
	bytes := 0
	for i, e := range events {
		if i == maxScanned || len(out.Events) == maxWatched {
			return
		}
		if filter.matches(e) && s.seesEvent(r, e) {
			bytes += proto.Size(e)
			if bytes > maxWatchedBytes && len(out.Events) > 0 {
				return
			}
			out.Events = append(out.Events, e)
		}
		out.Number = e.Number
	}
	out.Number = s.core.Number
}

// watchFilter has the filters of a WatchRequest. An empty filter matches every event.
type watchFilter struct {
	names map[string]bool // of worlds or jobs; no job has the name of a world
	kinds map[musterv1.Event_Kind]bool
	job   string
}

// matches reports whether e matches all filters.
func (f watchFilter) matches(e *musterv1.Event) bool {
	isOfNamedJob := e.Job != "" && f.names[e.Job]
	matchesName := len(f.names) == 0 || f.names[e.World] || isOfNamedJob
	matchesKind := len(f.kinds) == 0 || f.kinds[e.Kind]
	matchesJob := f.job == "" || f.job == e.Job
	return matchesName && matchesKind && matchesJob
}

// seesEvent reports whether the caller may read e. The event of a job has no world, so the right to
// read that job suffices, too.
func (s *State) seesEvent(r Rights, e *musterv1.Event) bool {
	if s.sees(r, e) {
		return true
	}
	return e.Kind == musterv1.Event_KIND_JOB && r.seesJob(e.Team, e.Generation)
}

// eventsAfter returns the events of a ring whose numbers are greater than number.
func eventsAfter(ring []*musterv1.Event, number uint64) []*musterv1.Event {
	i, found := slices.BinarySearchFunc(ring, number, func(e *musterv1.Event, n uint64) int {
		return cmp.Compare(e.Number, n)
	})
	if found {
		i++
	}
	return ring[i:]
}

// Events returns the stored events after a number, oldest first. If generation is not 0, it returns
// only the events of that world. It checks no rights, and has no limit.
func (s *State) Events(generation, after uint64) []*musterv1.Event {
	return slices.Clone(eventsAfter(s.events.ring(generation), after))
}

// AuditNumber returns the number of the last audit event. That number changes whenever rights do.
func (s *State) AuditNumber() uint64 {
	if len(s.audit) == 0 {
		return 0
	}
	return s.audit[len(s.audit)-1].Number
}

// The limits of the history of a world.
const (
	maxGenerations  = 100
	maxHistoryBytes = 2 << 20
)

// History returns the generations of a world that are still known, oldest first. If there are too
// many, it omits the oldest ones. It returns nil if the caller may see none.
func (s *State) History(r Rights, world string) *musterv1.HistoryResponse {
	recs := s.visibleGenerations(r, world)
	if len(recs) == 0 {
		return nil
	}
	latest := recs[max(0, len(recs)-maxGenerations):]
	out := &musterv1.HistoryResponse{Number: s.core.Number, ClockNs: s.core.ClockNs}
	bytes := 0
	for _, rec := range slices.Backward(latest) {
		g := &musterv1.HistoryResponse_Generation{
			World:  s.captureWorld(r, rec).view(),
			Events: slices.Clone(s.events.worlds[rec.Generation]),
		}
		bytes += proto.Size(g)
		if bytes > maxHistoryBytes && len(out.Generations) > 0 {
			break
		}
		out.Generations = append(out.Generations, g)
	}
	slices.Reverse(out.Generations)
	return out
}

// visibleGenerations returns the ended and living worlds of a name that the caller may see, oldest
// first.
func (s *State) visibleGenerations(r Rights, world string) []*musterv1.WorldRecord {
	var recs []*musterv1.WorldRecord
	for _, rec := range s.ended {
		if rec.World == world {
			recs = append(recs, rec)
		}
	}
	if w := s.worlds[world]; w != nil {
		recs = append(recs, w.rec)
	}
	return slices.DeleteFunc(recs, func(rec *musterv1.WorldRecord) bool { return !s.sees(r, rec) })
}

// Notice is what a receiver of events gets next. See rules_log_notify.go.
type Notice struct {
	// URL is the address of the receiver.
	URL string
	// Allow is the setting notify-allow.
	Allow string
	// Cluster is the cluster's id.
	Cluster string
	// World, Team and Generation identify the world of the receiver. They are empty and 0 for the
	// receiver of the cluster.
	World, Team string
	Generation  uint64
	// ForgottenMs is when the record of the world was dropped, in Unix milliseconds. It is 0 while the
	// record exists.
	ForgottenMs int64
	// Skipped counts the events that the leader has given up since the last accepted post. Dropped
	// counts the events after those that the state no longer has.
	Skipped, Dropped uint64
	// Events is not empty.
	Events []*musterv1.Event
	// Position is that of the last event, which the leader confirms with musterv1.Notified.
	Position uint64
	// FromNonAdmin means that a caller other than an administrator has chosen the URL.
	FromNonAdmin bool
	// Later is the number of events that follow already.
	Later int
}

// The limits of the events in one Notice.
const (
	maxNoticed      = 100
	maxNoticedBytes = 64 << 10
)

// NextNotice returns the next events for the receiver of a world, or with generation 0 for that of
// the cluster. It returns nil if there are no such events, or if there is no receiver.
func (s *State) NextNotice(generation uint64) *Notice {
	f := s.notifyFeed(generation)
	events := unconfirmedEvents(f)
	if len(events) == 0 {
		return nil
	}
	n := &Notice{
		URL: f.Url, Allow: s.core.Settings.GetNotifyAllow(), Cluster: s.core.ClusterId,
		World: f.World, Team: f.Team, Generation: generation, ForgottenMs: f.ForgottenUnixMs,
		Skipped: f.Skipped, FromNonAdmin: f.FromNonAdmin,
		Dropped: positionOf(events[0], generation) - f.Notified - 1, // the gap before the first event
	}
	bytes := 0
	for _, e := range events {
		bytes += proto.Size(e)
		isTooLarge := bytes > maxNoticedBytes && len(n.Events) > 0
		// Execs and other events leave a ring separately. The next notice reports such a gap.
		followsGap := len(n.Events) > 0 && positionOf(e, generation) != lastPosition(n.Events, generation)+1
		if len(n.Events) == maxNoticed || isTooLarge || followsGap {
			break
		}
		n.Events = append(n.Events, e)
	}
	n.Position = lastPosition(n.Events, generation)
	n.Later = len(events) - len(n.Events)
	return n
}

// Cut leaves at most limit events in the notice. The limit must be positive.
func (n *Notice) Cut(limit int) {
	if rest := len(n.Events) - limit; rest > 0 {
		n.Events = n.Events[:limit]
		n.Later += rest
	}
	n.Position = lastPosition(n.Events, n.Generation)
}

// unnotifiedStep is how many living worlds one call of Unnotified visits.
const unnotifiedStep = 5000

// Unnotified returns the generations for which NextNotice returns a notice, with 0 for the cluster.
// A new leader calls it with "", and then with the returned name of a world until that is empty.
// The first call also covers the cluster, the ended worlds and the backlogs.
func (s *State) Unnotified(from string) (generations []uint64, next string) {
	if from == "" {
		if s.NextNotice(0) != nil {
			generations = append(generations, 0)
		}
		for _, rec := range s.ended {
			if s.hasUnconfirmedEvents(rec) {
				generations = append(generations, rec.Generation)
			}
		}
		for _, b := range s.backlogs {
			generations = append(generations, b.Generation)
		}
	}
	visited := 0
	for name, w := range s.worldsFrom(from) {
		if visited == unnotifiedStep {
			return generations, name
		}
		visited++
		if s.hasUnconfirmedEvents(w.rec) {
			generations = append(generations, w.rec.Generation)
		}
	}
	return generations, ""
}

// hasUnconfirmedEvents reports whether a world has a receiver that has yet to get some events.
func (s *State) hasUnconfirmedEvents(rec *musterv1.WorldRecord) bool {
	return rec.Spec.GetNotify() != "" && rec.Notified < lastPosition(s.events.worlds[rec.Generation], rec.Generation)
}

// NotifyLoss returns the latest loss of events that were meant for a receiver, or nil if there was
// none. The caller must not change it.
func (s *State) NotifyLoss() *musterv1.NotifyLoss { return s.core.NotifyLoss }
