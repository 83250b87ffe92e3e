package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file has the views of what teams and worlds use. None of them changes the state.
//
//	view          content                                       source
//	Usage         the time for which teams have had room        records, and living worlds
//	Teams         the limits and present allocations of teams   the state
//	PlacedUsage   the samples of one host's runs                the report of that host
//	GPUSurvey     how busy GPUs are, and which jobs are idle    the reports of all hosts
//
// The state records usage only at certain moments (rules_pool_usage.go), so Usage adds what living
// worlds have used since then. Samples are not part of the state. The views accept the samples of a
// host only for worlds with a place there, so a host speaks only for its own runs.
//
// Apply waits for readers, so both large views keep the lock briefly. Usage only collects records,
// and Answer adds them up without the lock. A survey proceeds in steps of a bounded size.
//
// The script usage.txt in testdata shows Usage, and system/gpu_usage_test.go shows the survey.

// UsageReport is the usage as of one number. It refers to records, which never change, so a reader
// can release its lock before it builds the Answer.
type UsageReport struct {
	rights    Rights
	team      string // empty = all teams
	from      uint32 // the first day
	untilMs   int64  // see UsageRequest.until_unix_ms
	number    uint64
	calendar  calendar
	recorded  []*musterv1.Usage
	allocated []allocatedWorld
}

// allocatedWorld is a living world with its allocation, whose latest usage is not recorded yet.
type allocatedWorld struct {
	rec        *musterv1.WorldRecord
	allocation Room
}

// Usage collects the usage that a request asks for.
func (s *State) Usage(r Rights, q *musterv1.UsageRequest) *UsageReport {
	from := dayOf(q.GetSinceUnixMs())
	report := &UsageReport{
		rights:   r,
		team:     q.GetTeam(),
		from:     from,
		untilMs:  q.GetUntilUnixMs(),
		number:   s.core.Number,
		calendar: s.calendar(),
		recorded: s.RecordedUsage(from),
	}
	for _, w := range unsorted(nil, s.worlds) {
		if w.allocation.Slots > 0 {
			report.allocated = append(report.allocated, allocatedWorld{w.rec, w.allocation})
		}
	}
	return report
}

// RecordedUsage returns the records from a day on. They lack what living worlds have used since
// they were last charged.
func (s *State) RecordedUsage(day uint32) []*musterv1.Usage {
	return slices.Clone(s.usage[s.usageIndexFrom(day):])
}

// Answer adds the usage up in two ways: for each team and owner, and for each day and team. If the
// lists are too long, it keeps the first totals and the latest days.
func (u *UsageReport) Answer() *musterv1.UsageResponse {
	totals, days := usageSums{}, usageSums{}
	add := func(one *musterv1.Usage) {
		if u.includes(one) {
			totals.add(usageSumKey{team: one.Team, owner: one.Owner}, one)
			days.add(usageSumKey{day: one.Day, team: one.Team}, one)
		}
	}
	for _, one := range u.recorded {
		add(one)
	}
	for _, w := range u.allocated {
		for one := range u.calendar.unchargedUsage(w.rec, w.allocation) {
			add(one)
		}
		for _, one := range u.calendar.unchargedGPUAccounts(w.rec, w.allocation) {
			add(one)
		}
	}
	r := &musterv1.UsageResponse{Number: u.number, Totals: unsorted(nil, totals), Days: unsorted(nil, days)}
	slices.SortFunc(r.Totals, compareUsage)
	slices.SortFunc(r.Days, compareUsage)
	r.Truncated = len(r.Totals) > MaxUsageTotals || len(r.Days) > maxUsageDayRows
	r.Totals = r.Totals[:min(len(r.Totals), MaxUsageTotals)]
	r.Days = r.Days[max(len(r.Days)-maxUsageDayRows, 0):]
	return r
}

// includes reports whether the request asks for some usage, and the caller may see it.
func (u *UsageReport) includes(one *musterv1.Usage) bool {
	isAskedTeam := u.team == "" || u.team == one.Team
	isEarlyEnough := u.untilMs == 0 || int64(one.Day)*DayMs < u.untilMs
	return one.Day >= u.from && isEarlyEnough && u.rights.covers(one.Team) && isAskedTeam
}

// usageSums is one list of an answer while it is added up.
type usageSums map[usageSumKey]*musterv1.Usage

// usageSumKey identifies a row of such a list. A field that the list sums over stays zero.
type usageSumKey struct {
	day         uint32
	team, owner string
}

// add adds some usage to a row, which may be new.
func (sums usageSums) add(key usageSumKey, one *musterv1.Usage) {
	if sums[key] == nil {
		sums[key] = &musterv1.Usage{Day: key.day, Team: key.team, Owner: key.owner}
	}
	addUsage(sums[key], one)
}

// Teams returns the teams that have limits or an allocation, as far as the caller may see them.
func (s *State) Teams(r Rights) (teams []*musterv1.TeamView) {
	names := append(s.teams.Keys(), unsortedKeys(s.allocationByTeam)...)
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
	hasNoPlace := func(w *musterv1.HostUsage_World) bool { return !placed[w.World] }
	return slices.DeleteFunc(slices.Clone(usage.GetWorlds()), hasNoPlace)
}

// The survey of GPUs.
//
// A survey has two phases. It first visits each host, adds up the loads of GPUs, and collects the
// idle places by their idle group, which rules_pool_gpu_idle.go defines. It then checks each group:
// a group is idle only if its idle places have all its GPUs. A rank without a sample is never idle.
//
// The state may change between two steps, so a host or a world may be gone when its turn comes.

// GPUSurvey joins the samples of all hosts with the ranks that the state has on those hosts.
type GPUSurvey struct {
	// Number and Due are as Number and Idle in GPUFindings.
	Number uint64
	Due    []*musterv1.GPUFindings_Idle
	// Idle has the jobs that listings mark as idle.
	Idle IdleJobs
	// Loads has the present load of each owner with a sample.
	Loads map[GPUOwner]GPULoad

	usageOf   func(host *musterv1.ProcRef) *musterv1.HostUsage
	hosts     []uint32              // the numbers of the hosts that are still to be visited
	groups    map[uint64]*idleGroup // by idleGroupKey
	unchecked []*idleGroup          // the groups that are still to be checked
}

// GPUOwner is a user in a team.
type GPUOwner struct{ Team, Owner string }

// GPULoad counts the GPUs with a sample, and how many fully busy GPUs they amount to.
type GPULoad struct{ Sampled, Busy float64 }

// IdleJobs has the jobs that are marked as idle, by generation. Each has the number of its idle
// GPUs, and the time for which all of those have been idle.
type IdleJobs map[uint64]struct {
	GPUs uint32
	Ns   int64
}

// idleGroup is the sum of the idle places that a survey has found of one group.
type idleGroup struct {
	world  uint64 // the generation of one world of the group
	gpus   int64
	idleNs int64 // the least among those places

	isMarked bool // it counts in GPUSurvey.Idle
}

// NewGPUSurvey begins a survey. usageOf returns the latest samples of a host. The survey visits
// nothing unless some team's allocation has GPUs.
func (s *State) NewGPUSurvey(usageOf func(host *musterv1.ProcRef) *musterv1.HostUsage) *GPUSurvey {
	v := &GPUSurvey{
		Number:  s.core.Number,
		Idle:    IdleJobs{},
		Loads:   map[GPUOwner]GPULoad{},
		usageOf: usageOf,
		groups:  map[uint64]*idleGroup{},
	}
	hasGPUs := func(team Holding) bool { return team.All.GPUs > 0 }
	if s.follows(usageHasBusyGPUs) && slices.ContainsFunc(unsorted(nil, s.allocationByTeam), hasGPUs) {
		v.hosts = unsortedKeys(s.pool.hosts)
		slices.Sort(v.hosts)
	}
	return v
}

// surveyStep is the number of hosts or idle groups that one call of SurveyGPUs visits.
const surveyStep = 200

// SurveyGPUs continues a survey, and reports whether it needs another call.
func (s *State) SurveyGPUs(v *GPUSurvey) (more bool) {
	for range surveyStep {
		switch {
		case len(v.hosts) > 0:
			s.surveyHost(v, s.hostAt(v.hosts[0]))
			v.hosts = v.hosts[1:]
		case len(v.unchecked) > 0:
			s.surveyIdleGroup(v, v.unchecked[0])
			v.unchecked = v.unchecked[1:]
		default:
			return false
		}
	}
	return true
}

// surveyHost adds the places of h that have GPUs to a survey. h may be nil.
func (s *State) surveyHost(v *GPUSurvey, h *host) {
	if h == nil || h.used.GPUs == 0 {
		return
	}
	reported := v.usageOf(s.hostRecord(h).ref()).GetWorlds()
	for _, p := range h.places {
		if len(p.Devices) == 0 {
			continue
		}
		w := s.worlds[p.World]
		if OnlyReserved(w.rec.Spec) {
			continue // The world is outside the pool, and no team pays for it.
		}
		idleNs := s.surveyPlace(v, w, p, sampledRunsOf(reported, p.World))
		v.addIdlePlace(w.rec, len(p.Devices), idleNs)
	}
}

// sampledRunsOf returns the part of a host's report that concerns a world; nil if there is none.
func sampledRunsOf(reported []*musterv1.HostUsage_World, world string) *musterv1.HostUsage_World {
	for _, runs := range reported {
		if runs.World == world {
			return runs
		}
	}
	return nil
}

// surveyPlace adds the load of a place to a survey, and returns for how long all its ranks have
// been idle. It skips ranks that have completed, and returns maxClock if all have. runs may be nil.
func (s *State) surveyPlace(
	v *GPUSurvey, w *world, p *musterv1.PlaceRecord, runs *musterv1.HostUsage_World,
) (idleNs int64) {
	from, to := RanksOf(w.rec, p.Place)
	gpusPerRank := float64(len(p.Devices)) / float64(to-from)
	owner := GPUOwner{w.rec.Team, w.rec.Owner}
	load := v.Loads[owner]
	idleNs = maxClock
	for rank := from; rank < to; rank++ {
		slot, ok := w.members.at(rank)
		if !ok {
			return 0
		}
		rec := s.recs.at(slot)
		if rec.health == musterv1.Health_HEALTH_COMPLETED && !rec.isRunning() {
			continue
		}
		sample := gpuSampleOf(rec, runs)
		if sample == nil {
			idleNs = 0
			continue
		}
		load.Sampled += gpusPerRank
		load.Busy += gpusPerRank * float64(*sample.BusyPercent) / 100
		idleNs = min(idleNs, sample.IdleNs)
	}
	if load.Sampled > 0 {
		v.Loads[owner] = load
	}
	return idleNs
}

// gpuSampleOf returns the sample of the present run of a rank. It returns nil if the rank does not
// run, or if the load of its GPUs is unknown. runs may be nil.
func gpuSampleOf(rec *record, runs *musterv1.HostUsage_World) *musterv1.GPUUsage {
	i := slices.Index(runs.GetOrders(), rec.order)
	if !rec.isRunning() || i < 0 {
		return nil
	}
	if len(runs.Gpus) == 0 || runs.Gpus[i].BusyPercent == nil {
		return nil
	}
	return runs.Gpus[i]
}

// addIdlePlace adds a place of w to its idle group, unless the place is not idle.
func (v *GPUSurvey) addIdlePlace(w *musterv1.WorldRecord, gpus int, idleNs int64) {
	if idleNs == 0 {
		return
	}
	key := idleGroupKey(w)
	group := v.groups[key]
	if group == nil {
		group = &idleGroup{world: w.Generation, idleNs: idleNs}
		v.groups[key] = group
		v.unchecked = append(v.unchecked, group)
	}
	group.gpus += int64(gpus)
	group.idleNs = min(group.idleNs, idleNs)
}

// idleGroupKey returns the generation of the job of roles that w belongs to, or else its own.
func idleGroupKey(w *musterv1.WorldRecord) uint64 {
	if w.Replica != nil && !w.Replica.IsTask {
		return w.Replica.Generation
	}
	return w.Generation
}

// surveyIdleGroup checks whether all GPUs of a group are idle. If so, it adds the group to Due if
// its event or its stop is due, and to Idle if it has been idle long enough.
func (s *State) surveyIdleGroup(v *GPUSurvey, group *idleGroup) {
	w := s.byGeneration[group.world]
	allHaveCompleted := group.idleNs == maxClock
	if w == nil || allHaveCompleted || group.gpus != s.gpusOfIdleGroup(w, v.Number) {
		return
	}
	report, stop := s.idleActionsDue(w, group.idleNs)
	if report || stop {
		v.Due = append(v.Due, &musterv1.GPUFindings_Idle{Generation: group.world, IdleNs: group.idleNs})
	}
	if group.idleNs < reportIdleAfter {
		return
	}
	group.isMarked = true
	// The idle tasks of an array add up to one mark. A world without a job gets its own.
	generation := cmp.Or(w.rec.Replica.GetGeneration(), group.world)
	mark := v.Idle[generation]
	mark.GPUs += uint32(group.gpus)
	if mark.Ns == 0 || group.idleNs < mark.Ns {
		mark.Ns = group.idleNs
	}
	v.Idle[generation] = mark
}
