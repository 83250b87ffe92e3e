package fsm

import (
	"encoding/binary"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// rollStep is about how many ranks one call visits, since its caller holds a lock.
	rollStep = MaxPage
	// spanBytes is the most that a span adds to an answer, besides the name of a machine.
	spanBytes = 20
)

// Roll collects the states of all ranks of a world, in steps between which its reader releases the
// lock. One goroutine may use it while others use the State.
type Roll struct {
	answer       *musterv1.RanksResponse
	withMachines bool
	states       spans[rankState]
	machines     spans[string]
	bytes        int
	most         int     // of answer.Earliest
	sinceMs      []int64 // of answer.Earliest
}

// rankState is what the ranks of a group have in common.
type rankState struct {
	health       musterv1.Health
	state        musterv1.Assignment_State
	failedActors bool
}

// span is adjacent ranks with one value.
type span[T comparable] struct {
	value    T
	from, to uint32
}

type spans[T comparable] []span[T]

// extend adds a rank to the last span, if it belongs there.
func (s spans[T]) extend(rank uint32, value T) bool {
	if n := len(s) - 1; n >= 0 && s[n].to == rank && s[n].value == value {
		s[n].to++
		return true
	}
	return false
}

// grouped returns each value once with its packed ranks, in order of their first ranks.
func (s spans[T]) grouped() (values []T, runs [][]byte) {
	index := map[T]int{}
	var ends []uint32
	for _, one := range s {
		i, ok := index[one.value]
		if !ok {
			i, index[one.value] = len(values), len(values)
			values, runs, ends = append(values, one.value), append(runs, nil), append(ends, 0)
		}
		runs[i], ends[i] = id.AppendRun(runs[i], one.from-ends[i], one.to-one.from), one.to
	}
	return values, runs
}

// Roll takes the first step. It returns nil if the caller sees no such world.
func (s *State) Roll(rights Rights, q *musterv1.RanksRequest) *Roll {
	rec := s.latestRecord(q.GetWorld())
	if q.GetGeneration() != 0 {
		rec = s.worldRecord(q.Generation)
	}
	if rec == nil || rec.World != q.GetWorld() || !s.sees(rights, rec) {
		return nil
	}
	r := &Roll{answer: &musterv1.RanksResponse{Generation: rec.Generation, Number: s.core.Number, NextRank: q.FromRank}, withMachines: q.Machines}
	r.most = int(q.Earliest)
	s.ContinueRoll(r)
	return r
}

// More reports whether ContinueRoll can add to this page.
func (r *Roll) More() bool { return r.answer.NextRank != 0 && r.bytes < pageBytes }

// ContinueRoll takes another step, also if the world has ended meanwhile.
func (s *State) ContinueRoll(r *Roll) {
	from, visited := r.answer.NextRank, 0
	r.answer.NextRank = 0
	if r.answer.Number < s.core.Epoch { // after a restore the generation can be another world
		return
	}
	if w := s.byGeneration[r.answer.Generation]; w != nil {
		s.rollMembers(r, w, from)
	}
	for _, p := range s.outcomes.from(r.answer.Generation, from) {
		if visited += len(p.FateIndexes); visited > rollStep || r.bytes >= pageBytes {
			r.answer.NextRank = firstRank(p)
			return
		}
		i, numbers, sinceMs := 0, p.Numbers, int64(0)
		for rank := range id.Ranks(p.Ranks) {
			if r.most > 0 {
				var step int64
				for range 3 { // the last number of a rank is its time
					var n int
					step, n = binary.Varint(numbers)
					numbers = numbers[n:]
				}
				sinceMs += step
			}
			if f := p.Fates[p.FateIndexes[i]]; rank >= from {
				if r.lists(f.Health) {
					r.addEarliest(rank, sinceMs)
				}
				r.add(rank, rankState{health: f.Health, state: f.State}, &p.Machines[p.MachineIndexes[i]])
			}
			i++
		}
	}
}

// rollMembers is a step in a living world. It reads the records in batches, so that their cache
// misses overlap (BenchmarkRoll).
func (s *State) rollMembers(r *Roll, w *world, from uint32) {
	const batch = 200
	var recs [batch]*record
	var states [batch]rankState
	n, visited := 0, 0
	usual, uniform := w.aliveState()
	flush := func() {
		for i, rec := range recs[:n] {
			states[i].health, states[i].state = rec.health, rec.assigned()
		}
		for i, rec := range recs[:n] {
			states[i].failedActors = rec.isAlive() && rec.extra != nil && rec.extra.failedActorCount > 0
		}
		for i, rec := range recs[:n] {
			r.add(rec.rank, states[i], rec.machineName)
			if r.lists(states[i].health) {
				r.addEarliest(rec.rank, rec.extras().sinceMs)
			}
		}
		n = 0
	}
	for rank, slot, ok := w.members.next(from); ok; rank, slot, ok = w.members.next(rank + 1) {
		if visited++; visited > rollStep || r.bytes >= pageBytes {
			r.answer.NextRank = rank
			break
		}
		if uniform && !r.withMachines && s.alive[slot] != 0 {
			flush()
			r.add(rank, usual, nil)
			more := w.members.aliveRun(s.alive, rank+1, rollStep-visited)
			rank, visited = rank+uint32(more), visited+more
			r.states[len(r.states)-1].to = rank + 1
			continue
		}
		recs[n] = s.recs.at(slot)
		if n++; n == batch {
			flush()
		}
	}
	flush()
}

// aliveState returns the state of the members that are Alive, if all have the same one. Their
// records then need not be read.
func (w *world) aliveState() (state rankState, uniform bool) {
	state.health = musterv1.Health_HEALTH_ALIVE
	if w.alive.started > 0 {
		state.state = musterv1.Assignment_STATE_STARTED
	}
	return state, w.alive.withFailedActors == 0 && (w.alive.started == 0 || w.alive.started == w.alive.all)
}

func (r *Roll) add(rank uint32, state rankState, machine *string) {
	if !r.states.extend(rank, state) {
		r.states = append(r.states, span[rankState]{state, rank, rank + 1})
		r.bytes += spanBytes
	}
	if r.withMachines && pointedAt(machine) != "" && !r.machines.extend(rank, *machine) {
		r.machines = append(r.machines, span[string]{*machine, rank, rank + 1})
		r.bytes += spanBytes + len(*machine)
	}
}

// lists reports whether a rank with some health may be among the earliest.
func (r *Roll) lists(h musterv1.Health) bool {
	return r.most > 0 && (h == musterv1.Health_HEALTH_FAILED || h == musterv1.Health_HEALTH_EXPIRED || h == musterv1.Health_HEALTH_CONNECTION_FAILURE)
}

func (r *Roll) addEarliest(rank uint32, sinceMs int64) {
	if i, _ := slices.BinarySearch(r.sinceMs, sinceMs+1); i < r.most {
		keep := min(len(r.sinceMs), r.most-1)
		r.sinceMs, r.answer.Earliest = slices.Insert(r.sinceMs[:keep], i, sinceMs), slices.Insert(r.answer.Earliest[:keep], i, rank)
	}
}

// Answer builds the message. Call it once.
func (r *Roll) Answer() *musterv1.RanksResponse {
	states, runs := r.states.grouped()
	for i, s := range states {
		r.answer.Groups = append(r.answer.Groups, &musterv1.RanksResponse_Group{Health: s.health, State: s.state, FailedActors: s.failedActors, Ranks: runs[i]})
	}
	names, runs := r.machines.grouped()
	for i, name := range names {
		r.answer.Machines = append(r.answer.Machines, &musterv1.RanksResponse_Machine{Name: name, Ranks: runs[i]})
	}
	return r.answer
}
