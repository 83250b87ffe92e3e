package fsm

import (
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
