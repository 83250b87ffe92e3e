package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"time"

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

// Supervision lists the members of a world as of one number: all of them, or those that are
// unhealthy. It refers to records, which never change, so a reader can release its lock before it
// builds the Answer. One goroutine may use it while others use the State.
type Supervision struct {
	answer   *musterv1.WorldSupervisionResponse
	calendar calendar
	members  []notedMember // supervised or not
}

type notedMember struct {
	rec        *record
	lastReport int64
	waits      bool // for a host, since its world has given up the one that rec names
	ended      bool // its world has ended, so it has no last report
}

// Supervision lists the unhealthy members of a world, or with all, every member: at most MaxPage,
// in order of rank.
func (s *State) Supervision(name string, all bool) *Supervision {
	r := &musterv1.WorldSupervisionResponse{Number: s.core.Number, Known: musterv1.WorldSupervisionResponse_KNOWN_UNKNOWN}
	v := &Supervision{answer: r, calendar: s.calendar()}
	w := s.worlds[name]
	if w == nil {
		if rec := s.latestEnded(name); rec != nil {
			r.Known, r.Condition = musterv1.WorldSupervisionResponse_KNOWN_ENDED, rec.Condition
		}
		return v
	}
	r.Condition = w.rec.Condition
	if w.supervised == 0 {
		r.Known = musterv1.WorldSupervisionResponse_KNOWN_NO_SUPERVISION
		return v
	}
	r.Known = musterv1.WorldSupervisionResponse_KNOWN_SUPERVISED
	members, count := w.unhealthyMembers(), w.unhealthy.Len()
	if all {
		members, count = w.members.from(0), w.members.len()
	}
	v.members = make([]notedMember, 0, min(count, MaxPage))
	for _, slot := range members {
		if len(v.members) == MaxPage {
			break
		}
		v.members = append(v.members, s.noteMember(w, slot))
	}
	return v
}

// Answer builds the message. Call it once.
func (v *Supervision) Answer() *musterv1.WorldSupervisionResponse {
	for _, m := range v.members {
		if isSupervised(m.rec) {
			v.answer.Procs = append(v.answer.Procs, m.view(v.calendar))
		}
	}
	v.members = nil
	return v.answer
}

// unhealthyMembers yields the supervised members that are unhealthy, in order of rank.
func (w *world) unhealthyMembers() iter.Seq2[uint32, Slot] {
	return func(yield func(uint32, Slot) bool) {
		w.unhealthy.Scan(func(rank uint32) bool {
			slot, _ := w.members.at(rank)
			return yield(rank, slot)
		})
	}
}

// Programs that do not wait for each other show by their steps which one is slow. In others, each
// step takes all ranks as long as the slowest one, so their steps cannot tell.

const (
	// slowFactor is how many times as long as those of the others the steps of a straggler take.
	slowFactor = 1.5
	// leastLag is how far a straggler is behind the others. So one slow step does not make one.
	leastLag = 60 * second
	// maxStragglers is the number of stragglers that are named for a world.
	maxStragglers = 5
)

// Straggler is a rank whose steps have taken longer than those of the others for a while.
type Straggler struct {
	World   string
	Rank    uint32
	Machine string
	// StepTimeNs is how long its steps take, and OthersNs the median of its world, in nanoseconds.
	StepTimeNs, OthersNs int64
	// Behind is how many steps the median rank is ahead.
	Behind uint64
}

// Factor returns how many times as long its steps take as those of the others.
func (g Straggler) Factor() float64 { return float64(g.StepTimeNs) / float64(g.OthersNs) }

func (g Straggler) String() string {
	return fmt.Sprintf("rank %d on %s needs %v for a step, and most others %v; it is %d steps behind", g.Rank, g.Machine,
		roundStep(g.StepTimeNs), roundStep(g.OthersNs), g.Behind)
}

// roundStep rounds to three digits or so.
func roundStep(ns int64) time.Duration {
	unit := time.Duration(1)
	for d := time.Duration(ns); d >= 1000*unit; {
		unit *= 10
	}
	return time.Duration(ns).Round(unit)
}

// Stragglers returns the stragglers of some worlds, from a name on. next is the name from which to
// continue; empty = there are no more. It visits few ranks, since its caller holds a lock.
func (s *State) Stragglers(from string) (found []Straggler, next string) {
	cost := explainStep
	for name, w := range s.worldsFrom(from) {
		if cost <= 0 {
			return found, name
		}
		cost--
		if w.rec.StepNs != 0 {
			found = append(found, s.stragglersOf(w)...)
			cost -= w.members.len()
		}
	}
	return found, ""
}

// stragglersOf returns the stragglers among the first explainStep ranks of w, the slowest first.
func (s *State) stragglersOf(w *world) (found []Straggler) {
	if w.rec.StepNs == 0 {
		return nil // no rank reports steps
	}
	var times []int64
	var steps []uint64
	visited := 0
	for rank, slot := range w.members.from(0) {
		if visited++; visited > explainStep {
			break
		}
		rec := s.recs.at(slot)
		p := rec.extras().progress
		if p == nil || p.StepTimeNs == 0 || !rec.isAlive() {
			continue
		}
		times, steps = append(times, p.StepTimeNs), append(steps, p.Step)
		found = append(found, Straggler{World: w.rec.World, Rank: rank, Machine: rec.machine(), StepTimeNs: p.StepTimeNs, Behind: p.Step})
	}
	if len(found) == 0 {
		return nil
	}
	slices.Sort(times)
	slices.Sort(steps)
	usual, reached := times[(len(times)-1)/2], steps[len(steps)/2] // of two ranks, those of the faster one
	found = slices.DeleteFunc(found, func(g Straggler) bool {
		return float64(g.StepTimeNs) < slowFactor*float64(usual) || g.Behind >= reached || float64(reached-g.Behind)*float64(usual) < float64(leastLag)
	})
	slices.SortStableFunc(found, func(a, b Straggler) int { return cmp.Compare(b.StepTimeNs, a.StepTimeNs) })
	found = found[:min(len(found), maxStragglers)]
	for i := range found {
		found[i].OthersNs, found[i].Behind = usual, reached-found[i].Behind
	}
	return found
}

// Locate returns the address of the worker that holds p's seat, whatever incarnation p names. A
// worker without an address has that of its world.
func (s *State) Locate(p *musterv1.ProcRef) *musterv1.Located {
	m := id.SeatOf(p)
	out := &musterv1.Located{Proc: m.Ref(0)}
	if rec := s.holder(m); rec != nil {
		out.Proc, out.Address = rec.ref(), rec.address()
	}
	if w := s.worlds[m.World]; w != nil {
		out.Address = cmp.Or(out.Address, w.rec.Spec.GetAddress())
	}
	return out
}

// Addressee returns the worker that receives a message for p, with its present incarnation. If
// there is none, it returns the reason instead, also in words. If p names an incarnation, only that
// one can receive it.
func (s *State) Addressee(p *musterv1.ProcRef) (to *musterv1.ProcRef, delivery musterv1.Delivery, why string) {
	m := id.SeatOf(p)
	rec := s.holder(m)
	if rec == nil {
		delivery, why = s.whyVacant(m)
		return nil, delivery, why
	}
	if named := p.GetIncarnation(); named != 0 && named != rec.incarnation {
		return nil, musterv1.Delivery_DELIVERY_SUPERSEDED,
			fmt.Sprintf("%s now is incarnation %d, not %d", m, rec.incarnation, named)
	}
	if rec.mode() != musterv1.Mode_MODE_DETACHED {
		switch rec.health {
		case musterv1.Health_HEALTH_FAILED, musterv1.Health_HEALTH_COMPLETED, musterv1.Health_HEALTH_STOPPED:
			return nil, musterv1.Delivery_DELIVERY_ENDED, fmt.Sprintf("%s is %s", m, HealthName(rec.health))
		}
		if rec.isHosted() && !rec.claimed {
			return nil, musterv1.Delivery_DELIVERY_NOT_JOINED,
				fmt.Sprintf("a host runs %s, and its program has not joined", m)
		}
	}
	return rec.ref(), musterv1.Delivery_DELIVERY_UNSPECIFIED, ""
}

func (s *State) whyVacant(m id.Seat) (musterv1.Delivery, string) {
	if s.worlds[m.World] != nil {
		return musterv1.Delivery_DELIVERY_UNKNOWN_PROC, m.String() + " has not joined"
	}
	if old := s.latestEnded(m.World); old != nil {
		return musterv1.Delivery_DELIVERY_ENDED, fmt.Sprintf("world %s has ended (%s)", m.World, StatusName(old.Condition.Status))
	}
	return musterv1.Delivery_DELIVERY_UNKNOWN_WORLD, "there is no world " + m.World
}
