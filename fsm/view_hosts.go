package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file describes hosts to callers: the listing of `muster hosts`, counts over the pool, and
// where the ranks of a world run.
//
// A listing omits the hosts that its reader may not see (Rights.seesHost). A host without a team
// runs the worlds of all teams, so its view could reveal the worlds of others. Thus a reader whose
// rights do not cover the team of a host gets less:
//
//	part of the view  what that reader gets                        see
//	failures          their times, and how many are of programs    viewHostFailures
//	GPUs              no description of a process that uses one    viewGPUs
//	unwell, cordon    no reason that an agent or a rule wrote      redactHostView
//	reserved worlds   those that the reader's rights cover         redactHostView
//	survivors         their devices and process ids                viewSurvivors
//
// Each reader gets the places of worlds that its rights cover. It may also ask for the others,
// redacted (view_visibility.go). The used room includes all places.
//
// hosts_pool.txt and hosts_allowance.txt in testdata show these views.

// Hosts returns the hosts that a request names, or else those of its world, or else a page of all
// hosts. The filters of the request apply in each case.
func (s *State) Hosts(rights Rights, q *musterv1.HostsRequest) (*musterv1.HostsResponse, error) {
	return StepReader(s.atOnce).Hosts(rights, q)
}

// Hosts is State.Hosts in short steps. The first step selects the hosts, and the answer has its
// number. The view of a host may be newer, and a host that has left meanwhile is omitted.
func (read StepReader) Hosts(rights Rights, q *musterv1.HostsRequest) (*musterv1.HostsResponse, error) {
	from, err := strconv.ParseUint(cmp.Or(q.GetPageToken(), "0"), 10, 32)
	if err != nil {
		return nil, fmt.Errorf("page_token %.80q: take it from the next_page_token of the page before",
			q.GetPageToken())
	}
	r := &musterv1.HostsResponse{}
	var avoiders map[string][]string
	collect := func(s *State) (names []string) {
		r.Number, r.ClockNs = s.core.Number, s.core.ClockNs
		avoiders = s.arraysByAvoidedHost(rights)
		switch {
		case len(q.GetHosts()) > 0:
			names = q.Hosts
		case q.GetWorld() != "":
			for _, h := range sorted(s.hostsOf(s.worlds[q.World])) {
				names = append(names, h.name)
			}
		default:
			names, r.NextPageToken = s.selectPageOfHosts(rights, q, uint32(from))
		}
		return names
	}
	err = visitInSteps(read, collect, func(s *State, name string) int {
		h := s.pool.byName[name]
		if h == nil || len(r.Hosts) == MaxPage || !s.isHostListed(rights, q, h) {
			return worldCost
		}
		v := s.viewHost(rights, h, avoiders)
		if q.GetWithPool() && s.ShowsPoolTo(rights) {
			v.Places = append(v.Places, s.viewPlacesOfOthers(rights, h)...)
		}
		r.Hosts = append(r.Hosts, v)
		return hostViewCost + worldCost*(len(h.places)+len(h.rec.Gpus))
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// hostViewCost is the cost of a host's view without its places and GPUs, in the units of pageCost.
const hostViewCost = 100

// selectPageOfHosts returns the names of the hosts from a number on, and the token of the next
// page. A page ends when it is full or has cost too much, so it may be empty although more follow.
func (s *State) selectPageOfHosts(rights Rights, q *musterv1.HostsRequest, from uint32) (names []string, token string) {
	size := min(cmp.Or(int(q.GetPageSize()), DefaultPage), MaxPage)
	budget := pageCost
	for number := range s.pool.members.members.from(from) {
		if len(names) == size || budget <= 0 {
			return names, strconv.FormatUint(uint64(number), 10)
		}
		budget -= 1 + len(q.GetLabels())
		h := s.hostAt(number)
		if !s.isHostListed(rights, q, h) {
			budget -= worldCost
			continue
		}
		names = append(names, h.name)
		budget -= worldCost + worldCost*min(len(h.places), maxListedPlaces)
	}
	return names, ""
}

// isHostListed reports whether the reader may see h, and h passes the filters of the request.
func (s *State) isHostListed(rights Rights, q *musterv1.HostsRequest, h *host) bool {
	if !rights.seesHost(h) || !strings.Contains(h.name, q.GetNameContains()) || !hasLabels(h.labels, q.GetLabels()) {
		return false
	}
	if q.GetInTrouble() {
		hasFewerGPUs := h.roomOut().GPUs > 0 || h.lacksGPUs()
		return h.closed != noObstacle || len(s.recentFailures(h)) > 0 || hasFewerGPUs || s.slowJobsOf(h) > 0
	}
	return true
}

// viewHost describes h to a reader. avoiders has the arrays that avoid each host, by its name.
func (s *State) viewHost(r Rights, h *host, avoiders map[string][]string) *musterv1.HostView {
	rec := s.hostRecord(h)
	lastReport := s.lastReport.at(h.slot)
	cause, _ := s.describeLoss(h)
	usedAllowance := uint32(s.usedAllowance(h))
	v := &musterv1.HostView{
		Proc:            rec.ref(),
		Name:            h.name,
		Team:            h.rec.Team,
		Address:         rec.address(),
		Labels:          h.labels,
		Spec:            h.rec.Spec,
		Timeouts:        rec.timeouts,
		Health:          rec.health,
		Cause:           cause,
		ReportAgeNs:     s.core.ClockNs - lastReport,
		ReportUnixMs:    s.calendar().unixMs(lastReport),
		Scheduling:      shownScheduling(h.rec.Scheduling),
		DrainInNs:       int64(s.drainIn(h)),
		Unwell:          h.rec.Unwell,
		Failures:        s.viewHostFailures(r, h),
		AvoidedBy:       avoiders[h.name],
		SlowJobs:        s.slowJobsOf(h),
		Gpus:            s.viewGPUs(r, h),
		ExpectedGpus:    h.rec.ExpectedGpus,
		Allowance:       uint32(h.allowance),
		UsedAllowance:   usedAllowance,
		UsedSlots:       uint32(h.used.Slots) - usedAllowance,
		UsedMilliCpus:   uint64(h.used.MilliCPUs),
		UsedMemoryBytes: uint64(h.used.Memory),
	}
	for _, f := range s.recentFailures(h) {
		if f.Signature != 0 { // see failureSignature
			v.ProgramFailures++
		}
	}
	if !r.covers(h.rec.Team) {
		s.redactHostView(r, v)
	}
	s.viewPlacesOnHost(r, h, v)
	viewSurvivors(r, h, v)
	slices.Sort(v.UsedDevices)
	return v
}

// usedAllowance returns the number of ranks in the allowance of h: those that have asked for no GPU
// explicitly.
func (s *State) usedAllowance(h *host) (ranks int64) {
	if h.allowance == 0 {
		return 0
	}
	if h.isWhole { // the place has all slots, and its further ranks are in the allowance
		return min(h.used.Slots-int64(h.rec.Spec.GetSlots()), h.allowance)
	}
	for _, p := range h.places {
		if len(p.Devices) > 0 {
			continue
		}
		if w := s.worlds[p.World].rec; namesGPUs(w.Spec) {
			ranks += roomOfPlace(w, p).Slots
		}
	}
	return min(ranks, h.allowance)
}

// viewHostFailures returns the recent failures on h, without the fields that only the rules need.
func (s *State) viewHostFailures(r Rights, h *host) []*musterv1.HostFailure {
	failures := s.recentFailures(h) // a copy of the list, but not of its elements
	for i, f := range failures {
		// Omits World, Text, Signature.
		view := &musterv1.HostFailure{AtNs: f.AtNs, AtUnixMs: f.AtUnixMs}
		if r.covers(h.rec.Team) {
			view.World, view.Text = f.World, f.Text
		}
		failures[i] = view
	}
	return failures
}

// viewGPUs returns the GPUs of h, without the fields that only the rules need.
func (s *State) viewGPUs(r Rights, h *host) (views []*musterv1.GPUState) {
	closing := closingGPU(h.rec.Gpus)
	for _, g := range h.rec.Gpus {
		// Omits Boot, FailedNs, ReturnedNs, NotedXids, NotedNs, LeftBy, LeftNs.
		v := &musterv1.GPUState{
			Gpu:           g.Gpu,
			Out:           g.Out,
			WhyOut:        s.whyGPUIsOut(g),
			NeedsOperator: g.NeedsOperator,
			Cordon:        g.Cordon,
			Faults:        g.Faults,
			ClosesHost:    g.ClosesHost,
		}
		if closing != nil && !hasFaultOrCordon(g) {
			v.WhyOut = whyHostIsClosed(closing)
		}
		if g.Gpu.Outsider != "" && !r.covers(h.rec.Team) {
			v.Gpu = proto.CloneOf(g.Gpu)
			v.Gpu.Outsider = "a process"
		}
		views = append(views, v)
	}
	return views
}

// redactHostView removes what may name the worlds of other teams from the view of a host. It copies
// the messages that the view shares with the record.
func (s *State) redactHostView(r Rights, v *musterv1.HostView) {
	if v.Unwell != "" {
		v.Unwell = "it cannot start programs" // the reason may name any world
	}
	v.Spec = proto.CloneOf(v.Spec)
	isHidden := func(w *musterv1.ReservedWorld) bool { return !s.coversName(r, w.World) }
	v.Spec.Worlds = slices.DeleteFunc(v.Spec.Worlds, isHidden)
	v.Scheduling = proto.CloneOf(v.Scheduling)
	if v.Scheduling != nil && v.Scheduling.Caller == "" {
		v.Scheduling.Reason = "" // a rule wrote the reason, which may name any world
	}
	if cordon := v.Scheduling.GetCordon(); cordon != nil && cordon.Caller == "" {
		v.Scheduling.Cordon = nil
	}
}

// viewPlacesOnHost adds the first places of h and their devices to its view. Of a place that the
// reader may not see, it adds only the devices.
func (s *State) viewPlacesOnHost(r Rights, h *host, v *musterv1.HostView) {
	for _, p := range h.places[:min(len(h.places), maxListedPlaces)] {
		if r.covers(s.worlds[p.World].rec.Team) {
			v.Places = append(v.Places, s.viewHostedPlace(h, p))
		}
		v.UsedDevices = append(v.UsedDevices, p.Devices...)
	}
}

// viewPlacesOfOthers returns the places that viewPlacesOnHost omits, redacted.
func (s *State) viewPlacesOfOthers(r Rights, h *host) (places []*musterv1.HostedPlace) {
	for _, p := range h.places[:min(len(h.places), maxListedPlaces)] {
		if w := s.worlds[p.World].rec; !r.covers(w.Team) {
			v := s.viewHostedPlace(h, p)
			v.JobGeneration = cmp.Or(w.Replica.GetGeneration(), w.Generation)
			places = append(places, Redact(v))
		}
	}
	slices.SortStableFunc(places, func(a, b *musterv1.HostedPlace) int { return cmp.Compare(a.JobGeneration, b.JobGeneration) })
	return places
}

func (s *State) viewHostedPlace(h *host, p *musterv1.PlaceRecord) *musterv1.HostedPlace {
	w := s.worlds[p.World].rec
	from, to := RanksOf(w, p.Place)
	return &musterv1.HostedPlace{
		World: p.World, FirstRank: from, Ranks: to - from, Devices: p.Devices, Owner: w.Owner,
		DrainEffect: s.drainEffectOnPlace(h, p), DelaysDrain: s.delaysDrain(p),
	}
}

// viewSurvivors adds the survivors on h to its view, and counts their slots and devices as used.
func viewSurvivors(r Rights, h *host, v *musterv1.HostView) {
	for _, survivor := range h.rec.Survivors {
		if !r.covers(h.rec.Team) {
			// Omits World, Rank.
			survivor = &musterv1.Survivor{Devices: survivor.GetDevices(), Pids: survivor.GetPids()}
		}
		v.Survivors = append(v.Survivors, survivor)
		if v.UsedSlots < h.rec.Spec.GetSlots() {
			v.UsedSlots++
		}
	}
	for _, device := range h.rec.Spec.GetDevices() {
		if h.survivorHas(device) && !slices.Contains(v.UsedDevices, device) {
			v.UsedDevices = append(v.UsedDevices, device)
		}
	}
}

// Counts over the pool.

// The bounds of lists in the view of a host.
const (
	// maxAvoidedBy bounds HostView.avoided_by: the arrays that avoid the host.
	maxAvoidedBy = 8
	// maxListedPlaces bounds HostView.places.
	maxListedPlaces = 1000
)

// HostCount returns the number of hosts, including those that are not alive.
func (s *State) HostCount() int { return len(s.pool.hosts) }

// LiveHosts counts the hosts that are alive, and those of them that have been silent for longer
// than their report interval.
func (s *State) LiveHosts() (live, overdue int) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		rec := s.hostRecord(h)
		if !rec.isAlive() {
			continue
		}
		live++
		if s.core.ClockNs-s.lastReport.at(h.slot) > rec.timeouts.GetReportIntervalNs() {
			overdue++
		}
	}
	return live, overdue
}

// GPUsOut returns the number of GPUs that are out, in the whole pool.
func (s *State) GPUsOut() (n int) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		n += int(h.roomOut().GPUs)
	}
	return n
}

// UnwellHost is a host that reports that it cannot start programs at present.
type UnwellHost struct{ Name, Why string }

// UnwellHosts returns the hosts that would get work if they could start programs, sorted by name.
func (s *State) UnwellHosts() (hosts []UnwellHost) {
	if !s.pool.hasClosed(isSetAside) { // this spares a visit of all hosts
		return nil
	}
	for _, h := range unsorted(nil, s.pool.hosts) {
		if h.closed == isSetAside {
			hosts = append(hosts, UnwellHost{h.name, h.rec.Unwell})
		}
	}
	slices.SortFunc(hosts, func(a, b UnwellHost) int { return cmp.Compare(a.Name, b.Name) })
	return hosts
}

// HostWithFewerGPUs is a host that offers fewer GPUs than it did before.
type HostWithFewerGPUs struct {
	Name              string
	Offered, Expected int
}

// HostsWithFewerGPUs returns those of such hosts that are alive, sorted by name.
func (s *State) HostsWithFewerGPUs() (hosts []HostWithFewerGPUs) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		if h.lacksGPUs() && h.closed != isLostHost {
			hosts = append(hosts, HostWithFewerGPUs{h.name, len(h.rec.Spec.Devices), int(h.rec.ExpectedGpus)})
		}
	}
	slices.SortFunc(hosts, func(a, b HostWithFewerGPUs) int { return cmp.Compare(a.Name, b.Name) })
	return hosts
}

// Where the ranks of a world run.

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
		places = append(places, &musterv1.PlaceView{
			FirstRank: from, Ranks: to - from, Host: s.hostAt(p.Host).name, Gpus: uint32(len(p.Devices)),
		})
		return len(places) < maxViewedPlaces
	})
	return places
}

// Program is a run of a rank on a host.
type Program struct {
	Rank  uint32
	Order uint64 // the spawn order
	Host  *musterv1.ProcRef
	// Started is true once the host has reported the start.
	Started bool
}

// Programs returns the programs of a world that hosts may run, from a rank on. One call visits a
// bounded number of ranks. next is the rank from which to continue, or 0 if there are no more.
func (s *State) Programs(world string, from uint32) (programs []Program, next uint32) {
	w := s.worlds[world]
	if w == nil {
		return nil, 0
	}
	visited := 0
	for rank, slot := range w.members.from(from) {
		visited++
		if visited > explainStep {
			return programs, rank
		}
		rec := s.recs.at(slot)
		h := s.hostOf(w, rank)
		if rec.mayRun() && h != nil {
			programs = append(programs, Program{
				Rank: rank, Order: rec.spawnedBy(), Host: s.hostRecord(h).ref(), Started: rec.phase() == runStarted,
			})
		}
	}
	return programs, 0
}
