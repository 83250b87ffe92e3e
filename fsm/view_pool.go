package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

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

// RolesAfterEnd returns the roles of a valid job that never start, since they wait until all its
// primary roles have completed.
func RolesAfterEnd(spec *musterv1.JobSpec) (names []string) {
	primary := primaryRoles(spec)
	for i, stage := range stagesOf(spec) {
		if primary&^stage == 0 {
			names = append(names, spec.Roles[i].Name)
		}
	}
	return names
}

// FirstQueued returns the generation of the first world of a job that waits for hosts, or 0.
func (s *State) FirstQueued(name string, generation uint64) uint64 {
	j := s.job(name)
	if j == nil || j.rec.Generation != generation {
		return 0
	}
	for _, r := range j.roles {
		if position, ok := r.queued.Min(); ok {
			w, _ := r.worlds.Get(position)
			return w.rec.Generation
		}
	}
	return 0
}

// OrderLabel is a label of hosts that are reserved for a world. They get its places in the order of
// this number, and otherwise in that of their names. It is no field of the request, so that a
// client can also give it to a cluster with rules of version 1, which ignores it.
const OrderLabel = "muster-order"

// A world with requeue_at_limit does not fail at its time limit. It ends its attempt, gives up its
// hosts, and waits at the back of the queue with a fresh limit. The worlds of a job of roles do so
// together, and share one count.

// TurnOf orders worlds by their arrival in the queue. No two worlds have the same turn.
func TurnOf(w *musterv1.WorldRecord) uint64 { return cmp.Or(w.Turn, w.Generation) }

// keepsMinimum reports whether w is elastic, and a role of its job will ask for hosts while it
// runs. It would never give that room back.
func (s *State) keepsMinimum(w *world) bool {
	if w.rec.Spec.GetElastic() == nil {
		return false
	}
	r, _ := s.roleOf(w.rec)
	if r == nil || r.job.isArray() {
		return false
	}
	for i, stage := range stagesOf(r.job.rec.Spec) {
		if !r.job.roles[i].progress().Started && stage&(1<<r.index) == 0 {
			return true
		}
	}
	return false
}

// FledGPU reports whether the last attempt of a world has ended with the fault of a GPU.
func FledGPU(w *musterv1.WorldRecord) bool {
	return len(w.EarlierCauses) > 0 && w.EarlierCauses[len(w.EarlierCauses)-1].Gpu != nil
}

// HasSurvivorOf reports whether ranks of a world would wait for their predecessors on a host.
func HasSurvivorOf(host *musterv1.HostRecord, world string) bool {
	return slices.ContainsFunc(host.Survivors, func(one *musterv1.Survivor) bool { return one.GetWorld() == world })
}

// AttendedLabel marks a world that is of no use without its caller, such as that of `muster shell`.
// The leader stops it if it waits for hosts, and its owner no longer queries the queue for it.
const AttendedLabel = "muster-attended"

// IsAttended reports whether a world has AttendedLabel.
func IsAttended(w *musterv1.WorldRecord) bool {
	return slices.ContainsFunc(w.Labels, func(l *musterv1.Label) bool { return l.Key == AttendedLabel })
}
