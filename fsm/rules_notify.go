package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

const (
	// maxReceiver limits the URL of a receiver of events, in bytes.
	maxReceiver = 1024
	// A Notice has at most maxNoticed events of maxNoticedBytes, or a single larger one.
	maxNoticed, maxNoticedBytes = 100, 64 << 10
	// unnotifiedStep is how many worlds one call of Unnotified visits.
	unnotifiedStep = 5000
)

// ValidateReceiver returns an error if url cannot be the URL of a receiver of events; empty means
// that there is none. It does not parse the URL: builds may differ in that, and nodes must agree.
func ValidateReceiver(url string) error {
	if url == "" {
		return nil
	}
	printable := !strings.ContainsFunc(url, func(r rune) bool { return r <= ' ' || r >= 0x7f })
	if len(url) > maxReceiver || !printable || !strings.HasPrefix(url, "http://") && !strings.HasPrefix(url, "https://") {
		return fmt.Errorf("%.80q: must be a URL that begins with http:// or https:// and has at most %d characters of ASCII", url, maxReceiver)
	}
	return nil
}

// feed returns the receiver and the events of a world, or with generation 0 of the cluster, in the
// form in which they outlive a world. It returns nil for an unknown generation.
func (s *State) feed(generation uint64) *musterv1.Backlog {
	if generation == 0 {
		return &musterv1.Backlog{
			Url: s.core.Settings.GetNotify(), Notified: s.core.Notified, Skipped: s.core.NotifySkipped, Events: s.events.cluster,
		}
	}
	if rec := s.worldRecord(generation); rec != nil {
		return s.feedOf(rec)
	}
	if i, found := s.backlogIndex(generation); found {
		return s.backlogs[i]
	}
	return nil
}

func (s *State) feedOf(rec *musterv1.WorldRecord) *musterv1.Backlog {
	return &musterv1.Backlog{
		Generation: rec.Generation, World: rec.World, Team: rec.Team, Url: rec.Spec.GetNotify(),
		Notified: rec.Notified, Skipped: rec.NotifySkipped, Events: s.events.worlds[rec.Generation],
	}
}

// unconfirmed returns the events of a feed that its receiver has yet to get. The feed may be nil.
func unconfirmed(f *musterv1.Backlog) []*musterv1.Event {
	if f.GetUrl() == "" {
		return nil
	}
	next, _ := slices.BinarySearchFunc(f.Events, f.Notified+1, func(e *musterv1.Event, at uint64) int {
		return cmp.Compare(positionOf(e, f.Generation), at)
	})
	return f.Events[next:]
}

// applyNotified records which events a receiver has confirmed, or the leader has given up.
func (s *State) applyNotified(n *musterv1.Notified) *musterv1.Outcome {
	f := s.feed(n.Generation)
	if f == nil {
		return &musterv1.Outcome{} // the world was forgotten meanwhile
	}
	if last := lastPosition(f.Events, n.Generation); n.Position > last {
		return refuseField(musterv1.Reason_REASON_INVALID, "position", "%d: the last event is at %d", n.Position, last)
	}
	if n.Position <= f.Notified {
		return &musterv1.Outcome{}
	}
	skipped := uint64(0)
	if s.follows(countsSkippedEvents) {
		if n.Skipped {
			skipped = f.Skipped + n.Position - f.Notified
		}
		s.noteLoss(f.World, min(n.Lost, n.Position-f.Notified), n.Cause)
	}
	if i, found := s.backlogIndex(n.Generation); found {
		s.advanceBacklog(i, n.Position, skipped)
	} else if n.Generation == 0 {
		s.core.Notified, s.core.NotifySkipped = n.Position, skipped
	} else {
		s.updateRecord(n.Generation, func(rec *musterv1.WorldRecord) { rec.Notified, rec.NotifySkipped = n.Position, skipped })
	}
	return &musterv1.Outcome{}
}

// noteLoss records that a receiver will never get some events. It emits no event, since a receiver
// that refuses that one would cause the next.
func (s *State) noteLoss(world string, events uint64, cause string) {
	if events > 0 {
		s.core.NotifyLoss = &musterv1.NotifyLoss{
			Events: s.core.NotifyLoss.GetEvents() + events, World: world, Cause: clipTo(cause, MaxName), WallMs: s.entry.wallMs,
		}
	}
}

// beginNotify is called when the settings have changed. A first receiver gets the events from now
// on; one that replaces another continues where that stopped.
func (s *State) beginNotify(before *musterv1.Settings) {
	if before.GetNotify() == "" {
		s.core.Notified, s.core.NotifySkipped = lastPosition(s.events.cluster, 0), 0
	}
}

// notifyLater tells the leader that there is an event for the receivers.
func (s *State) notifyLater(e *musterv1.Event) {
	if s.core.Settings.GetNotify() != "" {
		s.entry.effects.notify(0)
	}
	if e.WorldPosition != 0 && s.worldRecord(e.Generation).GetSpec().GetNotify() != "" {
		s.entry.effects.notify(e.Generation)
	}
}

func (e *Effects) notify(generation uint64) {
	if !slices.Contains(e.Notify[max(0, len(e.Notify)-2):], generation) {
		e.Notify = append(e.Notify, generation)
	}
}

// checkNotified checks that no receiver has confirmed more events than there were.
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
			return fmt.Errorf("the receiver of world %s has confirmed %d events, which is too many", rec.World, rec.Notified)
		}
		if _, found := s.backlogIndex(rec.Generation); found {
			return fmt.Errorf("world %s has a record and a backlog", rec.World)
		}
	}
	return s.checkBacklogs()
}
