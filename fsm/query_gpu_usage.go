package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// surveyStep is the number of hosts or jobs that one call of SurveyGPUs visits.
const surveyStep = 200

// GPUSurvey joins the samples of all hosts with the ranks that the state has there. So a host
// speaks only for its own runs.
type GPUSurvey struct {
	// Number and Due are as in GPUFindings.
	Number uint64
	Due    []*musterv1.GPUFindings_Idle
	Idle   IdleJobs
	Loads  map[GPUOwner]GPULoad

	usageOf func(host *musterv1.ProcRef) *musterv1.HostUsage
	hosts   []uint32             // that are still to be visited
	units   map[uint64]*idleUnit // by the generation of the job of roles, or else of the world
	open    []*idleUnit          // that are still to be judged
}

// GPUOwner is a user in a team.
type GPUOwner struct{ Team, Owner string }

// GPULoad counts GPUs with a sample, and how many busy ones they amount to.
type GPULoad struct{ Sampled, Busy float64 }

// IdleJobs has the jobs that are marked as idle, by generation.
type IdleJobs map[uint64]struct {
	GPUs uint32
	Ns   int64
}

// idleUnit has the idle places of worlds that idle together.
type idleUnit struct {
	world        uint64 // the generation of one of them
	gpus, idleNs int64
}

// NewGPUSurvey begins a survey. It visits nothing unless a world holds GPUs.
func (s *State) NewGPUSurvey(usageOf func(host *musterv1.ProcRef) *musterv1.HostUsage) *GPUSurvey {
	v := &GPUSurvey{Number: s.core.Number, Idle: IdleJobs{}, Loads: map[GPUOwner]GPULoad{}, usageOf: usageOf, units: map[uint64]*idleUnit{}}
	if s.follows(usageHasBusyGPUs) && slices.ContainsFunc(unsorted(nil, s.held), func(h Holding) bool { return h.All.GPUs > 0 }) {
		v.hosts = unsortedKeys(s.pool.hosts)
		slices.Sort(v.hosts)
	}
	return v
}

// SurveyGPUs continues a survey, and reports whether it needs another call.
func (s *State) SurveyGPUs(v *GPUSurvey) (more bool) {
	for range surveyStep {
		switch {
		case len(v.hosts) > 0:
			s.surveyHost(v, s.hostAt(v.hosts[0]))
			v.hosts = v.hosts[1:]
		case len(v.open) > 0:
			s.surveyUnit(v, v.open[0])
			v.open = v.open[1:]
		default:
			return false
		}
	}
	return true
}

func (s *State) surveyHost(v *GPUSurvey, h *host) {
	if h == nil || h.used.GPUs == 0 {
		return
	}
	worlds := v.usageOf(s.hostRecord(h).ref()).GetWorlds()
	for _, p := range h.places {
		if len(p.Devices) == 0 {
			continue
		}
		var runs *musterv1.HostUsage_World
		if i := slices.IndexFunc(worlds, func(u *musterv1.HostUsage_World) bool { return u.World == p.World }); i >= 0 {
			runs = worlds[i]
		}
		if w := s.worlds[p.World]; !OnlyReserved(w.rec.Spec) { // else it is outside the pool, and no team pays
			v.addIdle(w.rec, len(p.Devices), s.surveyPlace(v, w, p, runs))
		}
	}
}

// surveyPlace adds the load of a place, and returns for how long its ranks have been idle. It
// passes over those that have completed, and returns maxClock if all have.
func (s *State) surveyPlace(v *GPUSurvey, w *world, p *musterv1.PlaceRecord, runs *musterv1.HostUsage_World) (idleNs int64) {
	from, to := RanksOf(w.rec, p.Place)
	owner, each := GPUOwner{w.rec.Team, w.rec.Owner}, float64(len(p.Devices))/float64(to-from)
	load, idleNs := v.Loads[owner], maxClock
	for rank := from; rank < to; rank++ {
		slot, ok := w.members.at(rank)
		if !ok {
			return 0
		}
		rec := s.recs.at(slot)
		switch i := slices.Index(runs.GetOrders(), rec.order); {
		case rec.health == musterv1.Health_HEALTH_COMPLETED && !rec.isRunning():
		case !rec.isRunning() || i < 0 || len(runs.Gpus) == 0 || runs.Gpus[i].BusyPercent == nil:
			idleNs = 0
		default:
			load.Sampled += each
			load.Busy += each * float64(*runs.Gpus[i].BusyPercent) / 100
			idleNs = min(idleNs, runs.Gpus[i].IdleNs)
		}
	}
	if load.Sampled > 0 {
		v.Loads[owner] = load
	}
	return idleNs
}

func (v *GPUSurvey) addIdle(w *musterv1.WorldRecord, gpus int, idleNs int64) {
	if idleNs == 0 {
		return
	}
	key := w.Generation
	if w.Replica != nil && !w.Replica.IsTask {
		key = w.Replica.Generation
	}
	u := v.units[key]
	if u == nil {
		u = &idleUnit{world: w.Generation, idleNs: idleNs}
		v.units[key], v.open = u, append(v.open, u)
	}
	u.gpus, u.idleNs = u.gpus+int64(gpus), min(u.idleNs, idleNs)
}

// surveyUnit notes a unit if its idle GPUs are all that it has.
func (s *State) surveyUnit(v *GPUSurvey, u *idleUnit) {
	w := s.byGeneration[u.world]
	if w == nil || u.idleNs == maxClock || u.gpus != s.steadyGPUs(w, v.Number) {
		return
	}
	if report, stop := s.judgeIdle(w, u.idleNs); report || stop {
		v.Due = append(v.Due, &musterv1.GPUFindings_Idle{Generation: u.world, IdleNs: u.idleNs})
	}
	if u.idleNs >= reportIdleAfter {
		job := cmp.Or(w.rec.Replica.GetGeneration(), u.world)
		mark := v.Idle[job]
		mark.GPUs, mark.Ns = mark.GPUs+uint32(u.gpus), min(cmp.Or(mark.Ns, u.idleNs), u.idleNs)
		v.Idle[job] = mark
	}
}
