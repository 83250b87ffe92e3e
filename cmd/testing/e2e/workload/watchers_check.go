package workload

import (
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// between returns the events above one number, up to and including another.
func (s *stretch) between(from, to uint64) []seenEvent {
	return slices.DeleteFunc(slices.Clone(s.events), func(e seenEvent) bool { return e.Number <= from || e.Number > to })
}

// checkOrder demands that each event follows the one before. Positions count all events of a
// cluster.
func (w *watcher) checkOrder(record *Record) {
	for _, s := range w.stretches {
		last := &musterv1.Event{Number: s.from}
		for i, e := range s.events {
			if e.Number <= last.Number || i > 0 && (e.Position != last.Position+1 || e.Kind == musterv1.Event_KIND_RESTORED) {
				record.Failf(Watch, e.at, []string{w.name}, "%s got the event {%v} after {%v}", w.name, e.Event, last)
				return
			}
			last = e.Event
		}
	}
}

// leastKept is the lower limit of the setting events.
const leastKept = 100

// checkGaps demands that each error of a watch was true, as the next watch shows.
func (w *watcher) checkGaps(record *Record) {
	for i := 1; i < len(w.stretches); i++ {
		s, next := w.stretches[i-1], w.stretches[i]
		var untrue string
		switch restored := errors.As(s.err, new(*client.Restored)); {
		case next.from <= s.to:
			untrue = "it was past that number"
		case restored && !record.restoredDuring(Span{To: s.ended}):
			untrue = "no restore had begun"
		case len(next.events) == 0:
		case restored != (next.events[0].Kind == musterv1.Event_KIND_RESTORED):
			untrue = "the next event is " + next.events[0].Kind.String()
		case restored:
		case len(s.events) > 0 && next.events[0].Position == s.events[len(s.events)-1].Position+1:
			untrue = "it had missed no event"
		case i == len(w.stretches)-1 && len(next.events) < leastKept:
			untrue = "the cluster must keep more events"
		}
		if untrue != "" {
			record.Failf(Watch, s.ended, []string{w.name}, "%s got the error %q at number %d, but %s", w.name, s.err, s.to, untrue)
		}
	}
}

// checkSame demands that two watchers have the same events wherever both have watched.
func (w *watcher) checkSame(record *Record, other *watcher) {
	for _, s := range w.stretches {
		for _, t := range other.stretches {
			from, to := max(s.from, t.from), min(s.to, t.to)
			mine, theirs := s.between(from, to), t.between(from, to)
			for i := range max(len(mine), len(theirs)) {
				var a, b seenEvent
				if i < len(mine) {
					a = mine[i]
				}
				if i < len(theirs) {
					b = theirs[i]
				}
				if !proto.Equal(a.Event, b.Event) {
					if b.at.After(a.at) {
						a.at = b.at
					}
					record.Failf(Watch, a.at, []string{w.name, other.name}, "%s got {%v} where %s got {%v}", w.name, a.Event, other.name, b.Event)
					return
				}
			}
		}
	}
}

// eventKinds are the events that writes make.
var eventKinds = map[verb]musterv1.Event_Kind{
	verbCreate: musterv1.Event_KIND_WORLD_CREATED, verbStop: musterv1.Event_KIND_WORLD_STATUS, verbDelete: musterv1.Event_KIND_WORLD_DROPPED,
}

// checkWrites demands the event of each acknowledged write that the watcher was there for.
func (w *watcher) checkWrites(record *Record, history []operation) {
	for _, o := range history {
		kind, hasEvent := eventKinds[o.verb]
		if !hasEvent || o.answer != answerDone {
			continue
		}
		isIt := func(e seenEvent) bool {
			return e.Kind == kind && e.World == o.key && o.floor < e.Number && e.Number <= o.number
		}
		for _, s := range w.stretches {
			if s.from <= o.floor && o.number <= s.to && !slices.ContainsFunc(s.events, isIt) {
				record.Failf(Watch, o.To, []string{w.name, o.key}, "%s has no event for %q on %s at number %d", w.name, o, o.key, o.number)
				return
			}
		}
	}
}
