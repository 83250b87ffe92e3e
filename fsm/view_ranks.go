package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file has four reports on the ranks of a world. A world can have a million ranks, and the
// caller holds the state's lock, so each call visits a limited number:
//
//	report        shows                                        ranks in one call
//	Roll          all ranks, grouped by state and by machine   rollStep; ContinueRoll adds more
//	Supervision   the unhealthy members, or all, in detail     the first MaxPage
//	ViewStop      the targets of a stop, and their outcomes    a page of maxStopOutcomes
//	Stragglers    the ranks whose steps are too slow           the first explainStep of a world
//
// Like a Page (view_worlds.go), a Roll and a Supervision build their messages without the lock.
//
// A roll is a roll call: it visits the ranks in ascending order, and joins adjacent ranks with
// equal states into spans. So the answer for a large, healthy world has a few bytes. The state can
// change between two steps of a roll, so its ranks are not all as of one number.
//
// See shared_events.txt, supervision.txt, hosts_stop.txt and restart_stragglers.txt in testdata.

const (
	// rollStep is about how many ranks one step of a roll visits.
	rollStep = MaxPage
	// spanBytes is the most that a span adds to an answer, besides the name of a machine.
	spanBytes = 20
)

// Roll collects the states of all ranks of a world, in steps between which its reader releases the
// lock. One goroutine may use it while others use the State.
type Roll struct {
	answer       *musterv1.RanksResponse // its NextRank is where the next step begins
	withMachines bool
	states       spans[rankState]
	machines     spans[string]
	bytes        int     // the most that the spans add to the answer
	maxEarliest  int     // the limit on the length of answer.Earliest
	earliestMs   []int64 // for each rank in answer.Earliest, when it failed or was lost
}

// rankState is what the ranks of a group have in common.
type rankState struct {
	health       musterv1.Health
	state        musterv1.Assignment_State
	failedActors bool
}

// Roll begins a roll, and takes its first step. It returns nil if the caller sees no such world.
func (s *State) Roll(rights Rights, q *musterv1.RanksRequest) *Roll {
	rec := s.latestRecord(q.GetWorld())
	if q.GetGeneration() != 0 {
		rec = s.worldRecord(q.Generation)
	}
	if rec == nil || rec.World != q.GetWorld() || !s.sees(rights, rec) {
		return nil
	}
	r := &Roll{
		answer:       &musterv1.RanksResponse{Generation: rec.Generation, Number: s.core.Number, NextRank: q.FromRank},
		withMachines: q.Machines,
		maxEarliest:  int(q.Earliest),
	}
	s.ContinueRoll(r)
	return r
}

// More reports whether ContinueRoll can add to this page.
func (r *Roll) More() bool { return r.answer.NextRank != 0 && r.bytes < pageBytes }

// ContinueRoll takes another step, also if the world has ended meanwhile. A restore ends the roll,
// since its generation can then belong to another world.
func (s *State) ContinueRoll(r *Roll) {
	from := r.answer.NextRank
	r.answer.NextRank = 0 // the roll is over, unless the step stops early
	if wasRestored := r.answer.Number < s.core.Epoch; wasRestored {
		return
	}
	if w := s.byGeneration[r.answer.Generation]; w != nil {
		s.rollMembers(r, w, from)
	}
	s.rollOutcomes(r, from) // only an ended world has outcomes
}

// rollMembers takes a step in a living world. Reading records is the slow part (BenchmarkRoll). So
// the step skips the records of Alive members if they all have one state, and the request asks for
// no machines. It reads other records in batches, so that their cache misses overlap.
func (s *State) rollMembers(r *Roll, w *world, from uint32) {
	const batchSize = 200
	var batch [batchSize]*record
	var states [batchSize]rankState
	batched := 0
	flush := func() {
		// The first loop loads the records, and the second loop their extras.
		for i, rec := range batch[:batched] {
			states[i].health, states[i].state = rec.health, rec.assigned()
		}
		for i, rec := range batch[:batched] {
			states[i].failedActors = rec.isAlive() && rec.extra != nil && rec.extra.failedActorCount > 0
		}
		for i, rec := range batch[:batched] {
			r.add(rec.rank, states[i], rec.machineName)
			if r.mayListAsEarliest(states[i].health) {
				r.addEarliest(rec.rank, rec.extras().sinceMs)
			}
		}
		batched = 0
	}

	aliveState, uniform := w.aliveState()
	skipsAliveRecords := uniform && !r.withMachines
	visited := 0
	for rank, slot, ok := w.members.next(from); ok; rank, slot, ok = w.members.next(rank + 1) {
		visited++
		if visited > rollStep || r.bytes >= pageBytes {
			r.answer.NextRank = rank
			break
		}
		if skipsAliveRecords && s.alive[slot] != 0 {
			flush() // ranks must be added in order
			r.add(rank, aliveState, nil)
			// The Alive ranks that follow without a gap join the same span.
			following := w.members.countAliveFrom(s.alive, rank+1, rollStep-visited)
			rank += uint32(following)
			visited += following
			r.states[len(r.states)-1].to = rank + 1
			continue
		}
		batch[batched] = s.recs.at(slot)
		batched++
		if batched == batchSize {
			flush()
		}
	}
	flush()
}

// aliveState returns the state of the members that are Alive. It is valid only if uniform is true,
// which means that all of them have this state.
func (w *world) aliveState() (state rankState, uniform bool) {
	state.health = musterv1.Health_HEALTH_ALIVE
	if w.alive.started > 0 {
		state.state = musterv1.Assignment_STATE_STARTED
	}
	allOrNoneStarted := w.alive.started == 0 || w.alive.started == w.alive.all
	return state, allOrNoneStarted && w.alive.withFailedActors == 0
}

// rollOutcomes takes a step in an ended world, whose outcomes are stored in parts
// (store_outcomes.go). A step ends only between two parts.
func (s *State) rollOutcomes(r *Roll, from uint32) {
	visited := 0
	for _, part := range s.outcomes.from(r.answer.Generation, from) {
		visited += len(part.FateIndexes)
		if visited > rollStep || r.bytes >= pageBytes {
			r.answer.NextRank = firstRank(part)
			return
		}
		r.addOutcomes(part, from)
	}
}

// addOutcomes adds the ranks of a part, from a rank on. Unlike unpackPart, it builds no records.
func (r *Roll) addOutcomes(part *musterv1.EndedRanks, from uint32) {
	numbers := part.Numbers
	var sinceMs int64
	i := 0
	for rank := range id.Ranks(part.Ranks) {
		if r.maxEarliest > 0 {
			// Each rank has three varints. The last is its time, as the difference from the
			// previous rank, so the ranks below from must be decoded too.
			var difference int64
			for range 3 {
				var size int
				difference, size = binary.Varint(numbers)
				numbers = numbers[size:]
			}
			sinceMs += difference
		}
		if rank >= from {
			f := part.Fates[part.FateIndexes[i]]
			if r.mayListAsEarliest(f.Health) {
				r.addEarliest(rank, sinceMs)
			}
			r.add(rank, rankState{health: f.Health, state: f.State}, &part.Machines[part.MachineIndexes[i]])
		}
		i++
	}
}

// add adds a rank that is greater than all earlier ranks. machine may be nil.
func (r *Roll) add(rank uint32, state rankState, machine *string) {
	extended := r.states.extend(rank, state)
	if !extended {
		r.states = append(r.states, span[rankState]{state, rank, rank + 1})
		r.bytes += spanBytes
	}
	if !r.withMachines || internedString(machine) == "" {
		return
	}
	extended = r.machines.extend(rank, *machine)
	if !extended {
		r.machines = append(r.machines, span[string]{*machine, rank, rank + 1})
		r.bytes += spanBytes + len(*machine)
	}
}

// mayListAsEarliest reports whether the request asks for the ranks that failed or were lost first,
// and a rank with this health is such a rank.
func (r *Roll) mayListAsEarliest(h musterv1.Health) bool {
	switch h {
	case musterv1.Health_HEALTH_FAILED, musterv1.Health_HEALTH_EXPIRED, musterv1.Health_HEALTH_CONNECTION_FAILURE:
		return r.maxEarliest > 0
	default:
		return false
	}
}

// addEarliest inserts a rank into answer.Earliest, after the ranks with the same or an earlier
// time. A full list drops its latest rank.
func (r *Roll) addEarliest(rank uint32, sinceMs int64) {
	i, _ := slices.BinarySearch(r.earliestMs, sinceMs+1)
	if i >= r.maxEarliest {
		return
	}
	keep := min(len(r.earliestMs), r.maxEarliest-1)
	r.earliestMs = slices.Insert(r.earliestMs[:keep], i, sinceMs)
	r.answer.Earliest = slices.Insert(r.answer.Earliest[:keep], i, rank)
}

// Answer builds the message. Call it once.
func (r *Roll) Answer() *musterv1.RanksResponse {
	states, runs := r.states.grouped()
	for i, s := range states {
		r.answer.Groups = append(r.answer.Groups, &musterv1.RanksResponse_Group{
			Health: s.health, State: s.state, FailedActors: s.failedActors, Ranks: runs[i],
		})
	}
	names, runs := r.machines.grouped()
	for i, name := range names {
		r.answer.Machines = append(r.answer.Machines, &musterv1.RanksResponse_Machine{Name: name, Ranks: runs[i]})
	}
	return r.answer
}

// span is the adjacent ranks [from, to), which have one value.
type span[T comparable] struct {
	value    T
	from, to uint32
}

// spans is a list of spans in ascending order.
type spans[T comparable] []span[T]

// extend adds a rank to the last span if the rank follows that span and has its value. It reports
// whether it has added the rank.
func (s spans[T]) extend(rank uint32, value T) bool {
	if last := len(s) - 1; last >= 0 && s[last].to == rank && s[last].value == value {
		s[last].to++
		return true
	}
	return false
}

// grouped returns each value once, in the order of its first rank. runs[i] has the ranks with
// values[i], encoded as in RankRuns.runs.
func (s spans[T]) grouped() (values []T, runs [][]byte) {
	index := map[T]int{}
	var ends []uint32 // of the last span of each value
	for _, one := range s {
		i, known := index[one.value]
		if !known {
			i = len(values)
			index[one.value] = i
			values, runs, ends = append(values, one.value), append(runs, nil), append(ends, 0)
		}
		gap, length := one.from-ends[i], one.to-one.from
		runs[i] = id.AppendRun(runs[i], gap, length)
		ends[i] = one.to
	}
	return values, runs
}

// Supervision lists the members of a world as of one number: all of them, or those that are
// unhealthy. It refers to records, which never change, so a reader can release its lock before it
// builds the Answer. One goroutine may use it while others use the State.
type Supervision struct {
	answer   *musterv1.WorldSupervisionResponse
	calendar calendar
	members  []capturedMember // Answer omits those that are not supervised
}

// Supervision lists the unhealthy members of a world, or every supervised member if all is true.
// It visits at most MaxPage members, in order of rank.
func (s *State) Supervision(name string, all bool) *Supervision {
	r := &musterv1.WorldSupervisionResponse{
		Number: s.core.Number, Known: musterv1.WorldSupervisionResponse_KNOWN_UNKNOWN,
	}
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
	v.members = make([]capturedMember, 0, min(count, MaxPage))
	for _, slot := range members {
		if len(v.members) == MaxPage {
			break
		}
		v.members = append(v.members, s.captureMember(w, slot))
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

// maxStopOutcomes is the number of targets on a page of ViewStop.
const maxStopOutcomes = 1000

// ViewStop returns a page of a stop operation; nil if the operation is unknown.
//
// Only a reader of the operation's team gets the reason and the targets. Another caller that sees
// one of the stopped worlds only learns the deadline, and whether the operation is done. For all
// other callers the operation is unknown.
func (s *State) ViewStop(rights Rights, q *musterv1.ViewStopRequest) *musterv1.ViewStopResponse {
	op := s.stops[q.GetOperation()]
	if op == nil {
		return nil
	}
	r := &musterv1.ViewStopResponse{
		Done: op.rec.Done, DeadlineNs: op.rec.DeadlineNs, ClockNs: s.core.ClockNs, Number: s.core.Number,
	}
	if readsTeam := rights.hasRole(roleReader) && rights.covers(op.rec.Team); !readsTeam {
		if !s.seesWorldOfStop(rights, op.rec.Operation) {
			return nil
		}
		return r
	}
	r.Reason = op.rec.Reason
	r.Total = uint32(len(op.targets))
	from := min(int(q.GetSkip()), len(op.targets))
	to := min(from+maxStopOutcomes, len(op.targets))
	for _, t := range op.targets[from:to] {
		r.Targets = append(r.Targets, &musterv1.StopOutcome{
			Proc: t.Proc, Done: t.Done, Outcome: t.Outcome, Accepted: t.Accepted,
			ActorsStopped: t.ActorsStopped, ActorsAborted: t.ActorsAborted,
		})
	}
	return r
}

// seesWorldOfStop reports whether the caller sees a world that an operation stops or has stopped.
func (s *State) seesWorldOfStop(rights Rights, operation uint64) bool {
	isSeen := func(rec *musterv1.WorldRecord) bool { return rec.Stop == operation && s.sees(rights, rec) }
	return slices.ContainsFunc(s.ended, isSeen) ||
		slices.ContainsFunc(unsorted(nil, s.worlds), func(w *world) bool { return isSeen(w.rec) })
}

// Stragglers. If the ranks of a program do not wait for each other, their steps show which rank is
// slow. In other programs each step takes as long as on the slowest rank, so no straggler is found.

const (
	// slowFactor is the least ratio of a straggler's time for a step to the median time.
	slowFactor = 1.5
	// leastLag is the least time by which a straggler is behind the median rank. So one slow step
	// does not make a rank a straggler.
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

// Stragglers returns the stragglers of some worlds, from a name on. next is the name from which to
// continue; it is empty at the end. One call visits few ranks, since its caller holds a lock.
func (s *State) Stragglers(from string) (found []Straggler, next string) {
	visitsLeft := explainStep // each world and each of its ranks is a visit
	for name, w := range s.worldsFrom(from) {
		if visitsLeft <= 0 {
			return found, name
		}
		visitsLeft--
		if w.rec.StepNs != 0 {
			found = append(found, s.stragglersOf(w)...)
			visitsLeft -= w.members.len()
		}
	}
	return found, ""
}

// stragglersOf returns the stragglers among the first explainStep ranks of w, the slowest first.
func (s *State) stragglersOf(w *world) (found []Straggler) {
	if w.rec.StepNs == 0 {
		return nil // no rank reports steps
	}
	stepping := s.steppingRanks(w)
	if len(stepping) == 0 {
		return nil
	}
	usualNs, usualStep := medianProgress(stepping)
	for _, rec := range stepping {
		p := rec.extras().progress
		isSlow := float64(p.StepTimeNs) >= slowFactor*float64(usualNs)
		if !isSlow || p.Step >= usualStep {
			continue
		}
		behind := usualStep - p.Step
		if lagNs := float64(behind) * float64(usualNs); lagNs >= float64(leastLag) {
			found = append(found, Straggler{
				World: w.rec.World, Rank: rec.rank, Machine: rec.machine(),
				StepTimeNs: p.StepTimeNs, OthersNs: usualNs, Behind: behind,
			})
		}
	}
	slices.SortStableFunc(found, func(a, b Straggler) int { return cmp.Compare(b.StepTimeNs, a.StepTimeNs) })
	return found[:min(len(found), maxStragglers)]
}

// steppingRanks returns those of the first explainStep ranks of w that are Alive, and whose time
// for a step is known.
func (s *State) steppingRanks(w *world) (recs []*record) {
	visited := 0
	for _, slot := range w.members.from(0) {
		visited++
		if visited > explainStep {
			break
		}
		if rec := s.recs.at(slot); rec.isAlive() && rec.extras().progress.GetStepTimeNs() != 0 {
			recs = append(recs, rec)
		}
	}
	return recs
}

// medianProgress returns the median time for a step, and the median step that some ranks have
// reached. Of two middle values it takes that of the faster rank. recs must not be empty.
func medianProgress(recs []*record) (stepTimeNs int64, step uint64) {
	times, steps := make([]int64, len(recs)), make([]uint64, len(recs))
	for i, rec := range recs {
		p := rec.extras().progress
		times[i], steps[i] = p.StepTimeNs, p.Step
	}
	slices.Sort(times)
	slices.Sort(steps)
	return times[(len(times)-1)/2], steps[len(steps)/2]
}

// Factor returns the ratio of the straggler's time for a step to that of the others.
func (g Straggler) Factor() float64 { return float64(g.StepTimeNs) / float64(g.OthersNs) }

func (g Straggler) String() string {
	return fmt.Sprintf("rank %d on %s needs %v for a step, and most others %v; it is %d steps behind",
		g.Rank, g.Machine, roundStep(g.StepTimeNs), roundStep(g.OthersNs), g.Behind)
}

// roundStep rounds the time of a step to three significant digits.
func roundStep(ns int64) time.Duration {
	d := time.Duration(ns)
	unit := time.Duration(1)
	for d >= 1000*unit {
		unit *= 10
	}
	return d.Round(unit)
}
