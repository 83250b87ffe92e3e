package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// The leader's scheduler keeps a copy of the pool, so that it can plan without the state's lock.
// Each entry names what has changed, and the scheduler reads that again.

// PoolChanges is what an entry may have changed for the scheduler. The lists may have duplicates.
type PoolChanges struct {
	Hosts  []uint32 // by number
	Worlds []uint64 // by generation
	// Usage has the records that were written. Their amounts only grow.
	Usage []*musterv1.Usage
	// Rules is true if the settings or the limits of teams have changed.
	Rules bool
}

func (s *State) hostChanged(h *host) {
	c := &s.entry.effects.Pool
	if n := len(c.Hosts); s.follows(LeaderSchedules) && (n == 0 || c.Hosts[n-1] != h.rec.Number) {
		c.Hosts = append(c.Hosts, h.rec.Number)
	}
}

func (s *State) worldChanged(w *world) {
	c := &s.entry.effects.Pool
	if n := len(c.Worlds); s.follows(LeaderSchedules) && (n == 0 || c.Worlds[n-1] != w.rec.Generation) {
		c.Worlds = append(c.Worlds, w.rec.Generation)
	}
}

// Schedules reports whether the rules leave placement to the leader's scheduler.
func (s *State) Schedules() bool { return s.follows(LeaderSchedules) }

// WholePool returns changes that name all hosts and worlds.
func (s *State) WholePool() PoolChanges {
	return PoolChanges{Hosts: unsortedKeys(s.pool.hosts), Worlds: s.generations.Keys(), Rules: true}
}

// PoolHost is a host as the scheduler sees it. Nothing in it changes.
type PoolHost struct {
	Record *musterv1.HostRecord
	Name   string
	Labels []*musterv1.Label
	// Open is true if the host takes places.
	Open bool
	// Free is negative where the host has joined again with less than its places hold.
	Free Room
	// Allowance is the slots that it has beyond those in its record. Free includes them.
	Allowance int64
}

// PoolHost returns the host of a number; ok is false if there is none.
func (s *State) PoolHost(number uint32) (_ PoolHost, ok bool) {
	h := s.hostAt(number)
	if h == nil {
		return PoolHost{}, false
	}
	return PoolHost{
		Record: h.rec, Name: h.name, Labels: h.labels, Open: h.closed == noObstacle, Free: h.unused(), Allowance: h.allowance,
	}, true
}

// PoolWorld is a world that has hosts or wants some. Nothing in it changes.
type PoolWorld struct {
	Record *musterv1.WorldRecord
	Places []PoolPlace
	// Held is all that its places hold, whether or not their end frees it.
	Held Room
	// StopsByNs is the deadline of its stop operation; 0 if it has none.
	StopsByNs int64
	Role      PoolRole

	// Vacant has the places that want a host. The other fields are set only if there are some.
	Vacant []uint32
	// Reserved has the numbers of the hosts that are reserved for it. It is always set
	// for an elastic world.
	Reserved []uint32
	// Unannounced is true if it must be postponed to become Pending.
	Unannounced bool
	// RunsNothing is true if it may release its hosts, and Anew if a Place may be anew.
	RunsNothing, Anew bool
	// MayResize is true if such a Place may also have any size in its range.
	MayResize bool
	// Suspects is set for a task without hosts.
	Suspects Suspects
	// KeepsMinimum is true for an elastic world whose job will need room for further roles beside it.
	// Unlike the fields above, it is also set if no place is vacant.
	KeepsMinimum bool
}

// PoolPlace is a place that has a host.
type PoolPlace struct {
	Place, Host uint32
	// Room is what its end frees. That excludes the GPUs which its host no longer offers.
	Room Room
}

// PoolWorld returns the world of a generation; ok is false unless it has hosts or wants some.
func (s *State) PoolWorld(generation uint64) (_ PoolWorld, ok bool) {
	w := s.byGeneration[generation]
	if w == nil || w.places.Len()+len(w.vacant) == 0 {
		return PoolWorld{}, false
	}
	pw := PoolWorld{Record: w.rec, Places: make([]PoolPlace, 0, w.places.Len()), Held: w.held, Vacant: w.vacant}
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		pw.Places = append(pw.Places, PoolPlace{p.Place, p.Host, s.roomFreedBy(w, p)})
		return true
	})
	if op := s.stops[w.rec.Stop]; op != nil {
		pw.StopsByNs = op.rec.DeadlineNs
	}
	if at := w.rec.GiveUpNs; at != 0 {
		pw.StopsByNs = min(pw.StopsByNs, at)
	}
	if len(w.vacant) > 0 || w.rec.Spec.GetElastic() != nil {
		for _, h := range w.reserved.Values() {
			pw.Reserved = append(pw.Reserved, h.rec.Number)
		}
	}
	pw.KeepsMinimum, pw.Role = s.keepsMinimum(w), s.poolRole(w)
	if len(w.vacant) > 0 {
		pw.MayResize, pw.Suspects = s.mayResize(w), s.suspectsOf(w)
		pw.Unannounced, pw.RunsNothing, pw.Anew = w.mayBePending(), s.runsNothing(w), s.mayStartAnew(w)
	}
	return pw, true
}

// TeamRecords returns the teams that have limits, by name.
func (s *State) TeamRecords() []*musterv1.TeamRecord { return s.teams.Values() }

// MakesProgress reports whether a world has reported a step recently enough at a time.
func MakesProgress(w *musterv1.WorldRecord, nowNs int64) bool {
	return w.StepNs != 0 && nowNs <= nextStepNs(w)
}

// Generation returns that of the living world of a name; 0 if there is none.
func (s *State) Generation(name string) uint64 {
	if w := s.worlds[name]; w != nil {
		return w.rec.Generation
	}
	return 0
}

// AwaitsDecision reports whether the scheduler has yet to place a world or make it Pending.
func (s *State) AwaitsDecision(generation uint64) bool {
	w := s.byGeneration[generation]
	return w != nil && len(w.vacant) > 0 && w.mayBePending()
}

// Pending returns the condition of a world that is Pending, and what it lacks; else nil.
func (s *State) Pending(generation uint64) (_ *musterv1.Condition, note string) {
	w := s.byGeneration[generation]
	if w == nil || w.rec.Condition.Status != musterv1.Status_STATUS_PENDING {
		return nil, ""
	}
	return w.rec.Condition, s.whyWaiting(w)
}

// Sees reports whether a reader may know of a world.
func (r Rights) Sees(w *musterv1.WorldRecord) bool {
	return r.has(roleReader) && r.covers(w.Team) && (r.World == "" || r.World == w.World)
}

// maxViewedPlaces bounds the places in the view of a world.
const maxViewedPlaces = 4096

// viewPlaces returns the first places of a living world that have a host.
func (s *State) viewPlaces(generation uint64) (places []*musterv1.PlaceView) {
	w := s.byGeneration[generation]
	if w == nil {
		return nil
	}
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		from, to := RanksOf(w.rec, p.Place)
		places = append(places, &musterv1.PlaceView{FirstRank: from, Ranks: to - from, Host: s.hostAt(p.Host).name, Gpus: uint32(len(p.Devices))})
		return len(places) < maxViewedPlaces
	})
	return places
}
