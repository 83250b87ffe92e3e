package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// RunningOutput returns up to limit runs that hosts have now, of the ranks [from, to) of a
// generation. It has visited the ranks below next. The attempt of a run is 0 unless it is the
// present one.
func (s *State) RunningOutput(generation uint64, from, to uint32, limit int) (runs []*musterv1.OutputRun, next uint32) {
	w := s.byGeneration[generation]
	if w == nil || w.places.Len() == 0 {
		return nil, to
	}
	visited := 0
	for rank, slot := range w.members.from(from) {
		if visited++; rank >= to || len(runs) == limit || visited > explainStep {
			return runs, min(rank, to)
		}
		if rec, h := s.recs.at(slot), s.hostOf(w, rank); rec.isRunning() && h != nil {
			run := &musterv1.OutputRun{World: w.rec.World, Generation: generation, Rank: rank, Order: rec.spawnedBy(), Machine: h.name, Owner: h.rec.Owner}
			if run.Order >= w.rec.AttemptNumber {
				run.Attempt = w.rec.Attempt
			}
			runs = append(runs, run)
		}
	}
	return runs, to
}

// HostOfOutput returns the host that has the output of a run; nil if it is not alive, or its name
// belongs to another identity now.
func (s *State) HostOfOutput(run *musterv1.OutputRun) *musterv1.ProcRef {
	h := s.pool.byName[run.GetMachine()]
	if h == nil || h.rec.Owner != run.GetOwner() || !s.hostRecord(h).isAlive() {
		return nil
	}
	return s.hostRecord(h).ref()
}

// AttributeOutput fills in the leader's fields of a run that a host claims. It reports whether the
// host may have had the run, and whether it has it now.
func (s *State) AttributeOutput(host *musterv1.ProcRef, run *musterv1.OutputRun) (possible, certain bool) {
	h, rec := s.hostAt(host.GetRank()), s.Record(AllRights(), run.World, run.Generation)
	if h == nil || rec == nil || id.MemberOf(s.hostRecord(h).ref()) != id.MemberOf(host) || !h.serves(rec.Team) ||
		run.Order < rec.Created || run.Order > cmp.Or(rec.Ended, s.core.Number) {
		return false, false
	}
	run.World, run.Generation, run.Created, run.Machine, run.Owner = rec.World, rec.Generation, rec.Created, h.name, h.rec.Owner
	if _, rank := s.lookup(id.Worker(run.World, run.Rank)); rank.isRunning() && rank.spawnedBy() == run.Order {
		own := s.hostOf(s.worlds[run.World], run.Rank) == h
		return own, own
	}
	return true, false
}

// HasRank reports whether a world with a spec, which may be nil, can have a rank.
func HasRank(spec *musterv1.WorldSpec, rank uint32) bool {
	_, definite := wanted(spec)
	return !definite || rank < MaxSize(spec)
}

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
