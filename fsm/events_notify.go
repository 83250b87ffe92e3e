package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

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

// Notice is what a receiver of events gets next.
type Notice struct {
	// URL of the receiver.
	URL string
	// Cluster is the cluster's id.
	Cluster string
	// World and Generation of the receiver; empty and 0 for that of the cluster.
	World      string
	Generation uint64
	// Missing is the number of events since the last confirmed one that were dropped meanwhile.
	Missing uint64
	// Events is not empty.
	Events []*musterv1.Event
	// Position to confirm, see musterv1.Notified.
	Position uint64
	// More reports whether there are later events already.
	More bool
}

// NextNotice returns the next events for the receiver of a world, or with generation 0 for that of
// the cluster; nil if there are none, or no receiver.
func (s *State) NextNotice(generation uint64) *Notice {
	n := &Notice{Cluster: s.core.ClusterId, Generation: generation}
	ring := s.events.ring(generation)
	if generation == 0 {
		n.URL, n.Position = s.core.Settings.GetNotify(), s.core.Notified
	} else {
		rec := s.worldRecord(generation)
		n.URL, n.World, n.Position = rec.GetSpec().GetNotify(), rec.GetWorld(), rec.GetNotified()
	}
	if n.URL == "" || n.Position >= lastPosition(ring, generation) {
		return nil
	}
	next, _ := slices.BinarySearchFunc(ring, n.Position+1, func(e *musterv1.Event, at uint64) int { return cmp.Compare(positionOf(e, generation), at) })
	bytes := 0
	for _, e := range ring[next:] {
		if bytes += proto.Size(e); len(n.Events) == maxNoticed || bytes > maxNoticedBytes && len(n.Events) > 0 {
			break
		}
		n.Events = append(n.Events, e)
	}
	confirmed := n.Position
	n.Position = lastPosition(n.Events, generation)
	n.Missing = n.Position - confirmed - uint64(len(n.Events))
	n.More = next+len(n.Events) < len(ring)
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

// applyNotified records which events a receiver has confirmed.
func (s *State) applyNotified(n *musterv1.Notified) *musterv1.Outcome {
	rec := s.worldRecord(n.Generation)
	if n.Generation != 0 && rec == nil {
		return &musterv1.Outcome{} // the world was forgotten meanwhile
	}
	if last := lastPosition(s.events.ring(n.Generation), n.Generation); n.Position > last {
		return refuseField(musterv1.Reason_REASON_INVALID, "position", "%d: the last event is at %d", n.Position, last)
	}
	if n.Generation == 0 {
		s.core.Notified = max(s.core.Notified, n.Position)
		return &musterv1.Outcome{}
	}
	if n.Position <= rec.Notified {
		return &musterv1.Outcome{}
	}
	s.updateRecord(n.Generation, func(rec *musterv1.WorldRecord) { rec.Notified = n.Position })
	return &musterv1.Outcome{}
}

// beginNotify is called when the settings have changed. A first receiver gets the events from now
// on; one that replaces another continues where that stopped.
func (s *State) beginNotify(before *musterv1.Settings) {
	if before.GetNotify() == "" {
		s.core.Notified = lastPosition(s.events.cluster, 0)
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

// worldRecord returns the record of a living or ended world; nil if there is none.
func (s *State) worldRecord(generation uint64) *musterv1.WorldRecord {
	if w := s.byGeneration[generation]; w != nil {
		return w.rec
	}
	if i := s.endedIndex(generation); i >= 0 {
		return s.ended[i]
	}
	return nil
}

// endedIndex returns the index of an ended world in s.ended; -1 if there is no record of it.
func (s *State) endedIndex(generation uint64) int {
	return slices.IndexFunc(s.ended, func(rec *musterv1.WorldRecord) bool { return rec.Generation == generation })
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
	}
	return nil
}
