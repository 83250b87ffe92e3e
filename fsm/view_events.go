package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// An answer to a watcher has at most maxWatched events of maxWatchedBytes, or a single larger one,
	// and visits at most maxScanned.
	maxWatched, maxWatchedBytes, maxScanned = 500, 1 << 20, 5000
	// A history has at most maxGenerations of maxHistoryBytes, or a single larger one.
	maxGenerations, maxHistoryBytes = 100, 2 << 20
)

// Watch returns the next events after q.From, which may be none. The watcher continues from the
// number in the answer: at once if the state's number is greater, otherwise when an entry has been
// applied.
func (s *State) Watch(r Rights, q *musterv1.WatchRequest) *musterv1.WatchResponse {
	out := &musterv1.WatchResponse{Number: q.GetFrom(), ClockNs: s.core.ClockNs}
	ring, dropped := s.events.cluster, s.core.EventsDropped
	if q.GetAccess() {
		ring, dropped = s.audit, s.core.AuditDropped
	}
	switch from := q.GetFrom(); {
	case from == 0:
		out.Number = s.core.Number
		return out
	case from >= s.core.Number: // the number may be from a node that is ahead of this one
		return out
	case from < s.core.Epoch && !q.GetAccess():
		out.Restored = s.core.Epoch
		return out
	case from < dropped:
		out.Compacted = dropped
		return out
	}
	worlds, kinds := setOf(q.Worlds), setOf(q.Kinds)
	bytes := 0
	for i, e := range eventsAfter(ring, q.GetFrom()) {
		if i == maxScanned || len(out.Events) == maxWatched {
			return out
		}
		isNamed := len(worlds) == 0 || worlds[e.World] || e.Job != "" && worlds[e.Job] // no job has the name of a world
		isWanted := isNamed && (len(kinds) == 0 || kinds[e.Kind]) && (q.Job == "" || q.Job == e.Job)
		if isWanted && (s.sees(r, e) || e.Kind == musterv1.Event_KIND_JOB && r.seesJob(e.Team, e.Generation)) {
			if bytes += proto.Size(e); bytes > maxWatchedBytes && len(out.Events) > 0 {
				return out
			}
			out.Events = append(out.Events, e)
		}
		out.Number = e.Number
	}
	out.Number = s.core.Number
	return out
}

func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, v := range list {
		set[v] = true
	}
	return set
}

// History returns the generations of a world that are still known, without the oldest ones if there
// are too many; nil if there are none.
func (s *State) History(r Rights, world string) *musterv1.HistoryResponse {
	var recs []*musterv1.WorldRecord
	for _, rec := range s.ended {
		if rec.World == world {
			recs = append(recs, rec)
		}
	}
	if w := s.worlds[world]; w != nil {
		recs = append(recs, w.rec)
	}
	recs = slices.DeleteFunc(recs, func(rec *musterv1.WorldRecord) bool { return !s.sees(r, rec) })
	if len(recs) == 0 {
		return nil
	}
	out := &musterv1.HistoryResponse{Number: s.core.Number, ClockNs: s.core.ClockNs}
	bytes := 0
	for _, rec := range slices.Backward(recs[max(0, len(recs)-maxGenerations):]) {
		g := &musterv1.HistoryResponse_Generation{World: s.noted(r, rec).view(), Events: slices.Clone(s.events.worlds[rec.Generation])}
		if bytes += proto.Size(g); bytes > maxHistoryBytes && len(out.Generations) > 0 {
			break
		}
		out.Generations = append(out.Generations, g)
	}
	slices.Reverse(out.Generations)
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

// AuditNumber returns the number of the last audit event. It changes whenever rights do.
func (s *State) AuditNumber() uint64 {
	if len(s.audit) == 0 {
		return 0
	}
	return s.audit[len(s.audit)-1].Number
}

// Notice is what a receiver of events gets next.
type Notice struct {
	// URL of the receiver.
	URL string
	// Allow is the setting notify-allow.
	Allow string
	// Cluster is the cluster's id.
	Cluster string
	// World, Team and Generation of the receiver; empty and 0 for that of the cluster.
	World, Team string
	Generation  uint64
	// ForgottenMs is when the record of the world was dropped, in Unix milliseconds; 0 if it exists.
	ForgottenMs int64
	// Skipped counts the events that the leader has given up since the last accepted post. Dropped
	// counts those after them that the state no longer has.
	Skipped, Dropped uint64
	// Events is not empty.
	Events []*musterv1.Event
	// Position to confirm, see musterv1.Notified.
	Position uint64
	// Later is the number of events that follow already.
	Later int

	// Missing is the number of events that the receiver will never get.
	//
	// Deprecated: Add Skipped and Dropped.
	Missing uint64
	// More reports whether events follow already.
	//
	// Deprecated: Use Later.
	More bool
}

// Cut leaves at most limit events in the notice. The limit must be positive.
func (n *Notice) Cut(limit int) {
	if rest := len(n.Events) - limit; rest > 0 {
		n.Events, n.Later = n.Events[:limit], n.Later+rest
		n.More = true
	}
	n.Position = lastPosition(n.Events, n.Generation)
}

// NextNotice returns the next events for the receiver of a world, or with generation 0 for that of
// the cluster; nil if there are none, or no receiver.
func (s *State) NextNotice(generation uint64) *Notice {
	f := s.feed(generation)
	events := unconfirmed(f)
	if len(events) == 0 {
		return nil
	}
	n := &Notice{
		URL: f.Url, Allow: s.core.Settings.GetNotifyAllow(), Cluster: s.core.ClusterId, World: f.World, Team: f.Team, Generation: generation,
		ForgottenMs: f.ForgottenUnixMs, Skipped: f.Skipped, Dropped: positionOf(events[0], generation) - f.Notified - 1,
	}
	bytes := 0
	for _, e := range events {
		if bytes += proto.Size(e); len(n.Events) == maxNoticed || bytes > maxNoticedBytes && len(n.Events) > 0 {
			break
		}
		n.Events = append(n.Events, e)
	}
	n.Position, n.Later = lastPosition(n.Events, generation), len(events)-len(n.Events)
	n.Missing, n.More = n.Skipped+n.Dropped, n.Later > 0
	return n
}

// Unnotified returns generations for which NextNotice returns something, 0 for the cluster. A new
// leader calls it with "", and then with the returned name of a world until that is empty.
func (s *State) Unnotified(from string) (generations []uint64, next string) {
	add := func(rec *musterv1.WorldRecord) {
		if rec.Spec.GetNotify() != "" && rec.Notified < lastPosition(s.events.worlds[rec.Generation], rec.Generation) {
			generations = append(generations, rec.Generation)
		}
	}
	if from == "" {
		if s.NextNotice(0) != nil {
			generations = append(generations, 0)
		}
		for _, rec := range s.ended {
			add(rec)
		}
		for _, b := range s.backlogs {
			generations = append(generations, b.Generation)
		}
	}
	visited := 0
	for name, w := range s.worldsFrom(from) {
		if visited++; visited > unnotifiedStep {
			return generations, name
		}
		add(w.rec)
	}
	return generations, ""
}

// NotifyLoss returns the latest loss of events that were meant for a receiver; nil if there was
// none. The caller must not change it.
func (s *State) NotifyLoss() *musterv1.NotifyLoss { return s.core.NotifyLoss }
