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

// HostCount returns the number of hosts, including lost ones.
func (s *State) HostCount() int { return len(s.pool.hosts) }

// LiveHosts counts the hosts that are not lost, and those of them that have been silent for longer
// than their report interval.
func (s *State) LiveHosts() (live, overdue int) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		if rec := s.hostRecord(h); rec.isAlive() {
			live++
			if s.core.ClockNs-s.lastReport.at(h.slot) > rec.timeouts.GetReportIntervalNs() {
				overdue++
			}
		}
	}
	return live, overdue
}

// Hosts returns a page of hosts, in order of their numbers. Its cost is bounded, since its caller
// holds a lock.
func (s *State) Hosts(rights Rights, q *musterv1.HostsRequest) (*musterv1.HostsResponse, error) {
	r := &musterv1.HostsResponse{Number: s.core.Number, ClockNs: s.core.ClockNs}
	from, err := strconv.ParseUint(cmp.Or(q.GetPageToken(), "0"), 10, 32)
	if err != nil {
		return nil, fmt.Errorf("page_token %.80q: take it from the next_page_token of the page before", q.GetPageToken())
	}
	avoiders := s.avoiders(rights)
	wants := func(h *host) bool {
		return rights.seesHost(h) && strings.Contains(h.name, q.GetNameContains()) && hasLabels(h.labels, q.GetLabels()) &&
			(!q.GetInTrouble() || h.closed != noObstacle || len(s.recentFailures(h)) > 0 || h.roomOut().GPUs > 0)
	}
	if len(q.GetHosts()) > 0 {
		for _, name := range q.Hosts {
			if h := s.pool.byName[name]; h != nil && wants(h) {
				r.Hosts = append(r.Hosts, s.viewHost(rights, h, avoiders))
			}
		}
		return r, nil
	}
	if q.GetWorld() != "" {
		for _, h := range sorted(s.hostsOf(s.worlds[q.World])) {
			if len(r.Hosts) < MaxPage && wants(h) {
				r.Hosts = append(r.Hosts, s.viewHost(rights, h, avoiders))
			}
		}
		return r, nil
	}
	left, cost := min(cmp.Or(int(q.GetPageSize()), DefaultPage), MaxPage), pageCost
	for number := range s.pool.members.members.from(uint32(from)) {
		if left == 0 || cost <= 0 {
			r.NextPageToken = strconv.FormatUint(uint64(number), 10)
			break
		}
		if cost -= 1 + len(q.GetLabels()); !wants(s.hostAt(number)) {
			continue
		}
		view := s.viewHost(rights, s.hostAt(number), avoiders)
		r.Hosts = append(r.Hosts, view)
		left--
		cost -= worldCost + worldCost*len(view.Places)
	}
	return r, nil
}

// Program is a run of a rank on a host.
type Program struct {
	Rank  uint32
	Order uint64 // the spawn order
	Host  *musterv1.ProcRef
}

// Programs returns the programs of a world that run on hosts, from a rank on. next is the rank from
// which to continue; 0 = there are no more.
func (s *State) Programs(world string, from uint32) (programs []Program, next uint32) {
	w := s.worlds[world]
	if w == nil {
		return nil, 0
	}
	visited := 0
	for rank, slot := range w.members.from(from) {
		if visited++; visited > explainStep {
			return programs, rank
		}
		if rec, h := s.recs.at(slot), s.hostOf(w, rank); rec.isRunning() && h != nil {
			programs = append(programs, Program{Rank: rank, Order: rec.spawnedBy(), Host: s.hostRecord(h).ref()})
		}
	}
	return programs, 0
}

// viewHost omits the places and failures of other teams' worlds.
func (s *State) viewHost(r Rights, h *host, avoiders map[string][]string) *musterv1.HostView {
	rec := s.hostRecord(h)
	v := &musterv1.HostView{
		Proc: rec.ref(), Name: h.name, Health: rec.health, Address: rec.address(), Labels: h.labels,
		Spec: h.rec.Spec, Scheduling: h.rec.Scheduling, ReportAgeNs: s.core.ClockNs - s.lastReport.at(h.slot),
		Failures: s.recentFailures(h), Team: h.rec.Team, ReportUnixMs: s.calendar().unixMs(s.lastReport.at(h.slot)), Unwell: h.rec.Unwell,
		UsedMilliCpus: uint64(h.used.MilliCPUs), UsedMemoryBytes: uint64(h.used.Memory),
	}
	v.Allowance, v.UsedAllowance, v.AvoidedBy = uint32(h.allowance), uint32(s.usedAllowance(h)), avoiders[h.name]
	v.UsedSlots = uint32(h.used.Slots) - v.UsedAllowance
	v.Gpus = s.viewGPUs(r, h)
	v.Cause, _ = s.describeLoss(h)
	v.DrainInNs = int64(s.drainIn(h))
	for i, f := range v.Failures {
		if v.Failures[i] = (&musterv1.HostFailure{AtNs: f.AtNs, AtUnixMs: f.AtUnixMs}); r.covers(h.rec.Team) {
			v.Failures[i].World, v.Failures[i].Text = f.World, f.Text
		}
	}
	if !r.covers(h.rec.Team) {
		if v.Unwell != "" {
			v.Unwell = "it cannot start programs" // the reason may name any world
		}
		v.Spec = proto.CloneOf(v.Spec)
		v.Spec.Worlds = slices.DeleteFunc(v.Spec.Worlds, func(w *musterv1.ReservedWorld) bool { return !s.coversName(r, w.World) })
		if v.Scheduling = proto.CloneOf(v.Scheduling); v.Scheduling != nil && v.Scheduling.Caller == "" {
			v.Scheduling.Reason = "" // a rule has written it, about any world
		}
	}
	for _, p := range h.places[:min(len(h.places), maxListedPlaces)] {
		from, to := RanksOf(s.worlds[p.World].rec, p.Place)
		if r.covers(s.worlds[p.World].rec.Team) {
			v.Places = append(v.Places, &musterv1.HostedPlace{
				World: p.World, FirstRank: from, Ranks: to - from, Devices: p.Devices, Owner: s.worlds[p.World].rec.Owner,
			})
		}
		v.UsedDevices = append(v.UsedDevices, p.Devices...)
	}
	viewSurvivors(r, h, v)
	slices.Sort(v.UsedDevices)
	return v
}

// GPUsOut returns the number of GPUs that are out, in the whole pool.
func (s *State) GPUsOut() (n int) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		n += int(h.roomOut().GPUs)
	}
	return n
}

// viewGPUs omits what only the rules need, and the processes on hosts of others.
func (s *State) viewGPUs(r Rights, h *host) (views []*musterv1.GPUState) {
	for _, g := range h.rec.Gpus {
		v := &musterv1.GPUState{Gpu: g.Gpu, Out: g.Out, NeedsOperator: g.NeedsOperator, Cordon: g.Cordon, Faults: g.Faults}
		v.WhyOut = s.whyOut(g)
		if g.Gpu.Outsider != "" && !r.covers(h.rec.Team) {
			v.Gpu = proto.CloneOf(g.Gpu)
			v.Gpu.Outsider = "a process"
		}
		views = append(views, v)
	}
	return views
}

// viewSurvivors adds the survivors of a host to its view.
func viewSurvivors(r Rights, h *host, v *musterv1.HostView) {
	for _, one := range h.rec.Survivors {
		if !r.covers(h.rec.Team) {
			one = &musterv1.Survivor{Devices: one.GetDevices(), Pids: one.GetPids()}
		}
		if v.Survivors = append(v.Survivors, one); v.UsedSlots < h.rec.Spec.GetSlots() {
			v.UsedSlots++
		}
	}
	for _, device := range h.rec.Spec.GetDevices() {
		if h.survivorHas(device) && !slices.Contains(v.UsedDevices, device) {
			v.UsedDevices = append(v.UsedDevices, device)
		}
	}
}

// UnwellHost is a host that has set itself aside.
type UnwellHost struct{ Name, Why string }

// UnwellHosts returns the hosts that would get work if they could start programs, by name.
func (s *State) UnwellHosts() (hosts []UnwellHost) {
	if !s.pool.hasClosed(isSetAside) {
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

// usedAllowance returns the number of ranks in the allowance of a host.
func (s *State) usedAllowance(h *host) (ranks int64) {
	for _, p := range h.places {
		if h.allowance == 0 || len(p.Devices) > 0 {
			continue
		}
		if w := s.worlds[p.World].rec; namesGPUs(w.Spec) {
			ranks += roomOfPlace(w, p).Slots
		}
	}
	return min(ranks, h.allowance)
}
