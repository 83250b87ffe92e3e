package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// Notifying receivers of events.
//
// A receiver is a URL to which the leader posts events. The cluster may have one for all events
// (the setting notify), and each world may have one for its own. The state posts nothing. It only
// stores how far each receiver has got, so that the next leader continues there:
//
//  1. An event is stored, and the effects of its entry name its receivers (announceEvent).
//  2. The leader reads the unconfirmed events (NextNotice), and posts them.
//  3. The leader proposes Notified with the position of the last event that the receiver has
//     confirmed, or that the leader has given up (applyNotified).
//
// A feed is a receiver with its events and its confirmed position. Feeds are identified by a
// generation, and the state keeps them in three places (notifyFeed):
//
//	feed of               receiver               events               confirmed position
//	the cluster (0)       Settings.Notify        the cluster's ring   CoreRecord.Notified
//	a world               WorldSpec.Notify       the world's ring     WorldRecord.Notified
//	a forgotten world     all three are in its Backlog, see store_events.go
//
// The confirmed position of a feed never goes back, and never passes its last event. A ring does
// not wait for its receiver, so a slow receiver can miss events.
//
// Script: notify.txt.

// applyNotified records which events a receiver has confirmed, or the leader has given up.
func (s *State) applyNotified(n *musterv1.Notified) *musterv1.Outcome {
	if n.Mail && s.follows(jobsSendMail) {
		return s.applyMailed(n)
	}
	f := s.notifyFeed(n.Generation)
	if f == nil {
		return &musterv1.Outcome{} // the world was forgotten meanwhile
	}
	if last := lastPosition(f.Events, n.Generation); n.Position > last {
		return refuseField(musterv1.Reason_REASON_INVALID, "position", "%d: the last event is at %d", n.Position, last)
	}
	if n.Position <= f.Notified {
		return &musterv1.Outcome{} // a retry, or a late confirmation
	}
	// skipped counts the events that were given up since the receiver last accepted a post. So an
	// accepted post resets it. Older rules counted neither skipped nor lost events.
	skipped := uint64(0)
	if s.follows(countsSkippedEvents) {
		covered := n.Position - f.Notified
		if n.Skipped {
			skipped = f.Skipped + covered
		}
		s.noteLostEvents(f.World, min(n.Lost, covered), n.Cause)
	}
	s.advanceFeed(n.Generation, n.Position, skipped)
	return &musterv1.Outcome{}
}

// advanceFeed stores the confirmed position of an existing feed, and its count of skipped events.
func (s *State) advanceFeed(generation, position, skipped uint64) {
	i, isBacklog := s.backlogIndex(generation)
	switch {
	case isBacklog:
		s.advanceBacklog(i, position, skipped)
	case generation == 0:
		s.core.Notified = position
		s.core.NotifySkipped = skipped
	default:
		s.updateWorldRecord(generation, func(rec *musterv1.WorldRecord) {
			rec.Notified = position
			rec.NotifySkipped = skipped
		})
	}
}

// noteLostEvents records that a receiver will never get some events. It emits no event about that,
// since a receiver that refuses this event too would cause the next one.
func (s *State) noteLostEvents(world string, events uint64, cause string) {
	s.core.NotifyLoss = s.addLoss(s.core.NotifyLoss, world, events, cause)
}

// addLoss returns a record of losses, which may be nil, after a further count of them.
func (s *State) addLoss(before *musterv1.NotifyLoss, world string, count uint64, cause string) *musterv1.NotifyLoss {
	if count == 0 {
		return before
	}
	return &musterv1.NotifyLoss{
		Events: before.GetEvents() + count,
		World:  world,
		Cause:  clipTo(cause, MaxName),
		WallMs: s.entry.wallMs,
	}
}

// notifyFeed returns the feed of a world, or with generation 0 that of the cluster. Every feed has
// the form of a Backlog, whose URL is empty if there is no receiver. notifyFeed returns nil for an
// unknown generation.
func (s *State) notifyFeed(generation uint64) *musterv1.Backlog {
	if generation == 0 {
		return &musterv1.Backlog{
			Url: s.core.Settings.GetNotify(), Events: s.events.cluster,
			Notified: s.core.Notified, Skipped: s.core.NotifySkipped,
		}
	}
	if rec := s.worldRecord(generation); rec != nil {
		return s.feedOfWorld(rec)
	}
	if i, found := s.backlogIndex(generation); found {
		return s.backlogs[i]
	}
	return nil
}

// feedOfWorld returns the feed of a living or ended world.
func (s *State) feedOfWorld(rec *musterv1.WorldRecord) *musterv1.Backlog {
	return &musterv1.Backlog{
		Generation: rec.Generation, World: rec.World, Team: rec.Team,
		Url: rec.Spec.GetNotify(), Events: s.events.worlds[rec.Generation],
		Notified: rec.Notified, Skipped: rec.NotifySkipped, FromNonAdmin: rec.FromNonAdmin,
	}
}

// unconfirmedEvents returns the events of a feed that its receiver has yet to get. The feed may be
// nil, or have no receiver.
func unconfirmedEvents(f *musterv1.Backlog) []*musterv1.Event {
	if f.GetUrl() == "" {
		return nil
	}
	next, _ := slices.BinarySearchFunc(f.Events, f.Notified+1, func(e *musterv1.Event, position uint64) int {
		return cmp.Compare(positionOf(e, f.Generation), position)
	})
	return f.Events[next:]
}

// announceEvent reports to the leader which receivers must get an event that was just stored.
func (s *State) announceEvent(e *musterv1.Event) {
	s.noteMailOccasion(e)
	if s.core.Settings.GetNotify() != "" {
		s.entry.effects.addNotify(0)
	}
	isInWorldRing := e.WorldPosition != 0
	if isInWorldRing && s.worldRecord(e.Generation).GetSpec().GetNotify() != "" {
		s.entry.effects.addNotify(e.Generation)
	}
}

// addNotify adds a feed to e.Notify, unless it is one of the last two there. That avoids most
// duplicates, since successive events of a world name the same two feeds.
func (e *Effects) addNotify(generation uint64) {
	lastTwo := e.Notify[max(0, len(e.Notify)-2):]
	if !slices.Contains(lastTwo, generation) {
		e.Notify = append(e.Notify, generation)
	}
}

// skipEventsWithoutReceiver runs when the settings change, and before are the old ones. If the
// cluster had no receiver, its earlier events count as confirmed, so a new receiver gets only later
// ones. A receiver that replaces another continues where the other has stopped.
func (s *State) skipEventsWithoutReceiver(before *musterv1.Settings) {
	if before.GetNotify() == "" {
		s.core.Notified = lastPosition(s.events.cluster, 0)
		s.core.NotifySkipped = 0
	}
}

// maxReceiverBytes limits the URL of a receiver.
const maxReceiverBytes = 1024

// ValidateReceiver returns an error if url cannot be the URL of a receiver of events. The empty URL
// means that there is no receiver. The URL is not parsed, since builds may parse differently and
// nodes must agree.
func ValidateReceiver(url string) error {
	if url == "" {
		return nil
	}
	isPrintable := !strings.ContainsFunc(url, func(r rune) bool { return r <= ' ' || r >= 0x7f })
	isHTTP := strings.HasPrefix(url, "http://") || strings.HasPrefix(url, "https://")
	if len(url) > maxReceiverBytes || !isPrintable || !isHTTP {
		return fmt.Errorf(
			"%.80q: must be a URL that begins with http:// or https:// and has at most %d characters of ASCII",
			url, maxReceiverBytes)
	}
	return nil
}
