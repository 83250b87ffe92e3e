package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The state holds no output of programs. These reads find the hosts that have it.

// Record returns the record of a living or ended world; nil if there is none that the caller may
// see. Generation 0 stands for the latest.
func (s *State) Record(r Rights, name string, generation uint64) *musterv1.WorldRecord {
	matches := func(rec *musterv1.WorldRecord) bool {
		return rec.World == name && (generation == 0 || rec.Generation == generation) && s.sees(r, rec)
	}
	if w := s.worlds[name]; w != nil && matches(w.rec) {
		return w.rec
	}
	if s.endedNames[name] == 0 {
		return nil
	}
	for _, rec := range slices.Backward(s.ended) {
		if matches(rec) {
			return rec
		}
	}
	return nil
}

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
