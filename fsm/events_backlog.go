package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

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
