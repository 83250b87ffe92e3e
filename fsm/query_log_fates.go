package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A host deletes logs only on evidence. That the state lacks a world is none: it may be that of
// another cluster, or older than the world. The evidence is the event of the world's drop. If the
// cluster no longer keeps that, a world that was created in this epoch has at least ended.

// LogFates returns the fates of worlds whose logs a host has; nil if there is no such host.
func (s *State) LogFates(host *musterv1.ProcRef, worlds []*musterv1.LogFatesQuery_World) *musterv1.LogFates {
	h := s.hostAt(host.GetRank())
	if h == nil {
		return nil
	}
	out := &musterv1.LogFates{
		Epoch: s.core.Epoch, LastDropped: s.core.LastWorldDropped, ExpiredBeforeNs: s.core.ClockNs - s.core.Settings.GetRetentionNs(),
	}
	records := s.recordsOf(worlds)
	drops := s.dropsOf(worlds, records)
	for _, w := range worlds {
		fate := &musterv1.LogFates_Fate{}
		rec, e := records[w.GetGeneration()], drops[w.GetGeneration()]
		ours := w.GetClusterId() == s.core.ClusterId && w.GetCreated() >= s.core.Epoch
		switch {
		case rec != nil && rec.Created == w.GetCreated() && h.serves(rec.Team):
			fate.Kind = musterv1.LogFates_KIND_KEPT
		case ours && w.GetCreated() > s.core.Number: // this leader is outdated
			fate.Kind = musterv1.LogFates_KIND_KEPT
		case rec != nil, e != nil && !h.serves(e.Team):
		case e.GetDrop() != nil && e.Drop.Created == w.GetCreated() && !e.Drop.Displaced:
			fate.Kind = musterv1.LogFates_KIND_GONE
		case e.GetDrop() != nil && e.Drop.Created == w.GetCreated():
			fate.Kind, fate.EndedByNs = musterv1.LogFates_KIND_DROPPED, e.ClockNs-min(max(e.Drop.AgeNs, 0), maxClock)
		case ours && e != nil && e.Drop == nil: // under the rules of version 1
			fate.Kind, fate.EndedByNs = musterv1.LogFates_KIND_DROPPED, e.ClockNs
		case ours && e == nil && w.GetCreated() <= s.core.EventsDropped && len(s.events.cluster) > 0:
			fate.Kind, fate.EndedByNs = musterv1.LogFates_KIND_DROPPED, s.events.cluster[0].ClockNs
		}
		out.Fates = append(out.Fates, fate)
	}
	return out
}

// recordsOf returns an entry for the generation of each world: its record, or nil.
func (s *State) recordsOf(worlds []*musterv1.LogFatesQuery_World) map[uint64]*musterv1.WorldRecord {
	if len(worlds) == 0 {
		return nil
	}
	records := make(map[uint64]*musterv1.WorldRecord, len(worlds))
	for _, asked := range worlds {
		records[asked.GetGeneration()] = nil
		if w := s.byGeneration[asked.GetGeneration()]; w != nil {
			records[asked.GetGeneration()] = w.rec
		}
	}
	for _, rec := range s.ended {
		if _, asked := records[rec.Generation]; asked {
			records[rec.Generation] = rec
		}
	}
	return records
}

// dropsOf returns the events that dropped the generations without a record.
func (s *State) dropsOf(worlds []*musterv1.LogFatesQuery_World, records map[uint64]*musterv1.WorldRecord) map[uint64]*musterv1.Event {
	drops, missing := map[uint64]*musterv1.Event{}, 0
	for _, w := range worlds {
		if records[w.GetGeneration()] == nil {
			missing++
		}
	}
	for _, e := range slices.Backward(s.events.cluster) {
		if len(drops) == missing {
			break
		}
		if e.Kind != musterv1.Event_KIND_WORLD_DROPPED {
			continue
		}
		if rec, asked := records[e.Generation]; asked && rec == nil {
			drops[e.Generation] = e
		}
	}
	return drops
}
