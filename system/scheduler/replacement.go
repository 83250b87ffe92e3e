package scheduler

import (
	"cmp"
	"slices"
	"sort"
)

// A world that has lost a host or a GPU replaces it before later jobs take the room. The fair order
// alone would put it last, since its own run counts as usage. So once the queue is in order, such a
// world advances to just before the first world that has arrived after its job. It gains no more:
//
//   - It stays within its priority and its tier, so it passes no world that a quota puts first.
//   - It passes no promoted world of the fair order, so none starves.
//   - A world that had a reservation in the last plan stays before it, unless that reservation
//     counted on the end of a job that has lost room. A new leader knows no such reservations.
//   - If it is elastic, it gets at most the size that it has. It can grow later.
//
// If it does not fit, it gets a reservation at once (reserve.go). Otherwise later jobs would take
// the hosts that it has released. fsm.LosesRoom excludes the causes that a user can provoke.
//
// Tests: TestReplacement_*. Script in fsm/testdata: jobs_replacement.txt.

// jobOf returns the generation of the job of w, which is its own if it has no job above it.
func (w *world) jobOf() uint64 { return cmp.Or(w.Record.Replica.GetGeneration(), w.generation) }

// arrival returns the turn of the job of w. The worlds of a job that restarts are new, but the job
// is not.
func (w *world) arrival() uint64 { return cmp.Or(w.Record.Replica.GetGeneration(), w.turn) }

// advanceReplacements reorders the queue. earlier has the reservations to respect, and may be nil.
func (p *pass) advanceReplacements(earlier *pass) {
	var replacing map[uint64]bool // by jobOf
	for _, w := range p.entries {
		if w.replaces {
			if replacing == nil {
				replacing = map[uint64]bool{}
			}
			replacing[w.jobOf()] = true
		}
	}
	if replacing == nil {
		return
	}
	reserved := earlier.reservationsWithout(replacing)
	for _, part := range p.unpromotedByTier() {
		p.advanceInTier(part, reserved)
	}
}

// advanceInTier reorders a part of the queue. reserved is the result of reservationsWithout.
func (p *pass) advanceInTier(queue []Waiting, reserved map[uint64]int) {
	// A world goes before the one that is at the index `to` at present, or stays if that is itself.
	type place struct {
		Waiting
		to, rank int // among those with the same `to`, the lower rank comes first
	}
	const advances, stays = maxReservations + maxProspects + 1, maxReservations + maxProspects + 2
	places := make([]place, len(queue))
	latest := make([]uint64, len(queue)) // the latest arrival up to each index that may be passed
	turn, front := uint64(0), len(queue)
	for i, waiting := range queue {
		w := waiting.world
		places[i] = place{waiting, i, stays}
		if w.replaces {
			to := sort.Search(i, func(j int) bool { return latest[j] > w.arrival() })
			places[i] = place{waiting, to, advances}
			front = min(front, to)
			if to < i {
				p.advanced[w.jobOf()] = true
			}
		} else {
			turn = max(turn, w.turn)
		}
		latest[i] = turn
	}
	if front == len(queue) {
		return
	}
	for i := front; i < len(queue); i++ {
		if rank, ok := reserved[queue[i].world.generation]; ok {
			places[i].to, places[i].rank = front, rank
		}
	}
	slices.SortStableFunc(places[front:], func(a, b place) int { return cmp.Or(a.to-b.to, a.rank-b.rank) })
	for i := front; i < len(queue); i++ {
		queue[i] = places[i].Waiting
	}
}

// reservationsWithout returns the order of the reservations of a finished pass, by the generations
// of their worlds. It omits those that count on the end of one of some jobs. p may be nil.
func (p *pass) reservationsWithout(jobs map[uint64]bool) map[uint64]int {
	if p == nil || len(p.reservations) == 0 {
		return nil
	}
	awaitsJobs := map[*world]bool{}
	for _, v := range p.running {
		if !jobs[v.jobOf()] {
			continue
		}
		for _, place := range v.Places {
			n := p.nodeOf(place.Host)
			if n == nil {
				continue
			}
			for r := n.reservation; r != nil; r = r.under {
				if !r.world.replaces && r.countsOn(v) {
					awaitsJobs[r.world] = true
				}
			}
		}
	}
	order := map[uint64]int{}
	for i, r := range p.reservations {
		if !awaitsJobs[r.world] {
			order[r.world.generation] = i
		}
	}
	return order
}

// yieldsToReservations reports whether reserved hosts are closed to w, although it has other hosts.
// They are not if a reservation needs one of those too, since it then waits for w in any case.
func (p *pass) yieldsToReservations(w *world) bool {
	if !w.replaces {
		return false
	}
	for _, place := range w.Places {
		if n := p.nodeOf(place.Host); n != nil && n.reservation != nil {
			return false
		}
	}
	return true
}
