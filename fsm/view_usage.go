package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// RecordedUsage returns the records from a day on, without what is not charged yet.
func (s *State) RecordedUsage(day uint32) []*musterv1.Usage {
	return slices.Clone(s.usage[s.usageFrom(day):])
}

// UsageReport is the usage as of one number. It refers to records, which never change, so a reader
// can release its lock before it builds the Answer.
type UsageReport struct {
	rights   Rights
	team     string
	from     uint32
	number   uint64
	calendar calendar
	recorded []*musterv1.Usage
	holders  []holder
}

type holder struct {
	rec  *musterv1.WorldRecord
	held Room
}

// Usage collects the usage that a request asks for.
func (s *State) Usage(r Rights, q *musterv1.UsageRequest) *UsageReport {
	from := dayOf(q.GetSinceUnixMs())
	u := &UsageReport{rights: r, team: q.GetTeam(), from: from, number: s.core.Number, calendar: s.calendar(), recorded: s.RecordedUsage(from)}
	for _, w := range unsorted(nil, s.worlds) {
		if w.held.Slots > 0 {
			u.holders = append(u.holders, holder{w.rec, w.held})
		}
	}
	return u
}

// Answer builds the message.
func (u *UsageReport) Answer() *musterv1.UsageResponse {
	type key struct {
		day         uint32
		team, owner string
	}
	totals, days := map[key]*musterv1.Usage{}, map[key]*musterv1.Usage{}
	addTo := func(sums map[key]*musterv1.Usage, k key, one *musterv1.Usage) {
		if sums[k] == nil {
			sums[k] = &musterv1.Usage{Day: k.day, Team: k.team, Owner: k.owner}
		}
		addUsage(sums[k], one)
	}
	add := func(one *musterv1.Usage) {
		if one.Day >= u.from && u.rights.covers(one.Team) && (u.team == "" || u.team == one.Team) {
			addTo(totals, key{team: one.Team, owner: one.Owner}, one)
			addTo(days, key{day: one.Day, team: one.Team}, one)
		}
	}
	for _, one := range u.recorded {
		add(one)
	}
	for _, h := range u.holders {
		for one := range u.calendar.uncharged(h.rec, h.held) {
			add(one)
		}
	}
	r := &musterv1.UsageResponse{Number: u.number, Totals: unsorted(nil, totals), Days: unsorted(nil, days)}
	slices.SortFunc(r.Totals, compareUsage)
	slices.SortFunc(r.Days, compareUsage)
	r.Truncated = len(r.Totals) > MaxUsageTotals || len(r.Days) > maxUsageDays
	r.Totals, r.Days = r.Totals[:min(len(r.Totals), MaxUsageTotals)], r.Days[max(len(r.Days)-maxUsageDays, 0):]
	return r
}

// Teams returns the teams that have limits or hold something, as far as the caller may see them.
func (s *State) Teams(r Rights) (teams []*musterv1.TeamView) {
	names := append(s.teams.Keys(), unsortedKeys(s.held)...)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if r.covers(name) {
			teams = append(teams, s.viewTeam(name))
		}
	}
	return teams
}

// PlacedUsage returns the parts of a host's report that concern worlds with a place on that host.
func (s *State) PlacedUsage(host id.Member, usage *musterv1.HostUsage) []*musterv1.HostUsage_World {
	h := s.hostAt(host.Rank)
	if h == nil {
		return nil
	}
	placed := map[string]bool{}
	for _, p := range h.places {
		placed[p.World] = true
	}
	return slices.DeleteFunc(slices.Clone(usage.GetWorlds()), func(w *musterv1.HostUsage_World) bool { return !placed[w.World] })
}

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
