package fsmtest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// Audit checks that teams get their quotas, with arithmetic of its own. It is for a Pool with fixed
// hosts and quotas of GPUs, whose worlds have one priority, fixed places and a GPU for each rank.
//
// The promise covers a world within its quota that would fit without the borrowers: the youngest
// preemptible worlds of each team, as far as it is above its quota. Earlier worlds that would not
// borrow have the first choice of both quota and hosts.
type Audit struct {
	// The longest times for which a world has waited within its quota, and covered by the promise.
	LongestWithin, LongestCovered time.Duration
	// Late has the covered waits beyond the bound. Needless has the victims that started while the
	// promise covered their preemptor, unless it has lent them the room.
	Late, Needless []string

	pool    *Pool
	quotas  map[string]int64
	sizes   []int64  // GPUs, by number of the host
	started []uint64 // since the scheduler was last at rest
	// These are by generation.
	placed              map[uint64][]uint64 // with the covered worlds that it has overtaken
	withinNs, coveredNs map[uint64]int64    // since when
}

// NewAudit observes the further plans of a pool, beside its present OnPlan.
func NewAudit(p *Pool) *Audit {
	a := &Audit{pool: p, quotas: map[string]int64{}, sizes: make([]int64, len(p.hosts)+1), placed: map[uint64][]uint64{}}
	for _, t := range p.State.TeamRecords() {
		a.quotas[t.Team] = int64(t.Limits.GetGpus())
	}
	for _, number := range p.State.WholePool().Hosts {
		h, _ := p.State.PoolHost(number)
		a.sizes[number] = fsm.RoomOf(h.Record.Spec).GPUs
	}
	other := p.OnPlan
	p.OnPlan = func(r *scheduler.Result, took time.Duration) {
		if len(a.quotas) > 0 {
			a.observe(r)
		}
		if other != nil {
			other(r, took)
		}
	}
	return a
}

func (a *Audit) observe(r *scheduler.Result) {
	for _, c := range r.Commands {
		if m := c.GetPlace(); m != nil {
			a.placed[m.Generation], a.started = nil, append(a.started, m.Generation)
		}
		for _, victim := range c.GetPreempt().GetVictims() {
			if by := c.GetPreempt().Place.Generation; slices.Contains(a.placed[victim], by) {
				a.Needless = append(a.Needless, fmt.Sprintf("%d for %d at %v", victim, by, time.Duration(r.NowNs)))
			}
		}
	}
	if len(r.Commands) > 0 {
		return
	}
	s := a.pool.State.Settings()
	within, covered := a.judge(r)
	for _, sinceNs := range a.withinNs {
		a.LongestWithin = max(a.LongestWithin, time.Duration(r.NowNs-sinceNs))
	}
	for generation, sinceNs := range a.coveredNs {
		waited := time.Duration(r.NowNs - sinceNs)
		if covered[generation] == 0 && int64(waited) > s.MinRunNs+s.PreemptWaitNs+s.GetMaxGraceNs()+s.StopMarginNs {
			a.Late = append(a.Late, fmt.Sprintf("%d for %v at %v", generation, waited, time.Duration(r.NowNs)))
		}
		a.LongestCovered = max(a.LongestCovered, waited)
	}
	a.withinNs, a.coveredNs, a.started = within, covered, nil
}

// judge returns since when the waiting worlds are within their quotas, and covered.
func (a *Audit) judge(r *scheduler.Result) (within, covered map[uint64]int64) {
	if len(r.Queue) == 0 {
		return nil, nil
	}
	within, covered = map[uint64]int64{}, map[uint64]int64{}
	room, held, fresh := a.withoutBorrowers()
	for _, w := range r.Queue {
		if rec := w.Record(); rec.Claim != nil {
			held[rec.Team] = held[rec.Team].With(rec, needOf(rec))
			for _, host := range rec.Claim.Hosts {
				room[host] -= int64(rec.Spec.ProcsPerHost)
			}
			for _, since := range [][2]map[uint64]int64{{within, a.withinNs}, {covered, a.coveredNs}} {
				if ns := since[1][rec.Generation]; ns != 0 || !rec.Spec.Preemptible || held[rec.Team].All.GPUs <= a.quotas[rec.Team] {
					since[0][rec.Generation] = cmp.Or(ns, r.NowNs)
				}
			}
		}
	}
	asked := maps.Clone(held)
	for _, w := range r.Queue {
		rec := w.Record()
		isWithin := a.isWithin(held[rec.Team], rec)
		if rec.Claim != nil || (rec.Spec.Preemptible && !isWithin) {
			continue
		}
		if isWithin {
			within[rec.Generation] = cmp.Or(a.withinNs[rec.Generation], r.NowNs)
		}
		isNext := a.isWithin(asked[rec.Team], rec)
		if isNext && fits(room, rec) {
			covered[rec.Generation] = cmp.Or(a.coveredNs[rec.Generation], r.NowNs)
			for _, v := range fresh {
				if !slices.Contains(v.Lenders, rec.Generation) && rec.AttemptSinceNs < r.NowNs {
					a.placed[v.Generation] = append(a.placed[v.Generation], rec.Generation)
				}
			}
		}
		if _, isReserved := w.Reservation(); isReserved || covered[rec.Generation] != 0 {
			for range fsm.PlacesOf(rec) {
				room[slices.Index(room, slices.Max(room))] -= int64(rec.Spec.ProcsPerHost)
			}
		}
		asked[rec.Team] = asked[rec.Team].With(rec, needOf(rec))
	}
	return within, covered
}

// withoutBorrowers returns the GPUs that each host has without borrowers and victims, what the
// teams hold, and the borrowers that have just started.
func (a *Audit) withoutBorrowers() (room []int64, held map[string]fsm.Holding, fresh []*musterv1.WorldRecord) {
	room, held = slices.Clone(a.sizes), map[string]fsm.Holding{}
	running, staying := make([]fsm.PoolWorld, 0, len(a.placed)), map[string]int64{}
	for generation := range a.placed {
		w, _ := a.pool.State.PoolWorld(generation)
		if len(w.Places) == 0 {
			delete(a.placed, generation)
			continue
		}
		held[w.Record.Team] = held[w.Record.Team].With(w.Record, w.Held)
		if w.Record.Preemption == nil && w.Record.End == nil {
			running = append(running, w)
			staying[w.Record.Team] += w.Held.GPUs
		}
	}
	slices.SortFunc(running, func(v, w fsm.PoolWorld) int {
		return cmp.Or(cmp.Compare(w.Record.PlacedNs, v.Record.PlacedNs), cmp.Compare(w.Record.Generation, v.Record.Generation))
	})
	for _, w := range running {
		if rec := w.Record; rec.Spec.Preemptible && staying[rec.Team] > a.quotas[rec.Team] {
			staying[rec.Team] -= w.Held.GPUs
			if slices.Contains(a.started, rec.Generation) {
				fresh = append(fresh, rec)
			}
			continue
		}
		for _, place := range w.Places {
			room[place.Host] -= place.Room.GPUs
		}
	}
	return room, held, fresh
}

func (a *Audit) isWithin(held fsm.Holding, rec *musterv1.WorldRecord) bool {
	if !rec.Spec.Preemptible {
		held.All = held.Firm
	}
	return held.All.GPUs+needOf(rec).GPUs <= a.quotas[rec.Team]
}

func needOf(rec *musterv1.WorldRecord) fsm.Room { return fsm.Room{GPUs: int64(fsm.Size(rec.Spec))} }

func fits(room []int64, rec *musterv1.WorldRecord) bool {
	places := int64(0)
	for _, gpus := range room {
		places += max(gpus, 0) / int64(rec.Spec.ProcsPerHost)
	}
	return places >= int64(fsm.PlacesOf(rec))
}
