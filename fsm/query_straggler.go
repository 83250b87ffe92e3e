package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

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
