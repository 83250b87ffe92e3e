package workload

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// checkPool checks how the cluster has divided the hosts in each of its answers. It reports only
// the first violation, which later answers would repeat.
func (h *poolHistory) checkPool(runs []Run) {
	for i, s := range h.sightings {
		for _, host := range s.hosts {
			text := cmp.Or(h.checkRoom(host), h.checkWishes(s, host), h.checkPlannedDrain(s, host))
			if text == "" && i > 0 {
				text = h.checkTeams(h.sightings[i-1], s, host)
			}
			if text != "" {
				subjects := []string{host.Name}
				for _, p := range host.Places {
					subjects = append(subjects, p.World, h.jobs[p.World].team)
				}
				h.record.Failf(Devices, s.To, subjects, "host %s %s; its places are %v", host.Name, text, host.Places)
				return
			}
			if run, found := h.lostItsDevices(s, host, runs); found {
				h.record.Failf(TakenEarly, s.To, []string{run.World, host.Name},
					"host %s gives away the devices %v of %v, which still runs at %s (%s); its places are %v",
					host.Name, run.Devices, run, h.record.Since(s.To), h.record.lifeOf(run), host.Places)
				return
			}
		}
	}
}

// checkRoom returns what a host gives twice, as the rest of a sentence; empty if there is nothing.
func (h *poolHistory) checkRoom(view *musterv1.HostView) string {
	host := h.hostNamed(view.Name)
	var slots, cpus uint32
	var memory uint64
	var devices []string
	for _, p := range view.Places {
		needs := h.jobs[p.World].GetResources()
		slots, cpus, memory = slots+p.Ranks, cpus+p.Ranks*needs.GetMilliCpus(), memory+uint64(p.Ranks)*needs.GetMemoryBytes()
		for _, device := range p.Devices {
			if slices.Contains(devices, device) || !slices.Contains(host.Devices, device) {
				return fmt.Sprintf("gives device %s twice, or does not have it", device)
			}
			devices = append(devices, device)
		}
	}
	if slots > host.Slots || cpus > view.Spec.GetMilliCpus() || memory > view.Spec.GetMemoryBytes() {
		return fmt.Sprintf("gives %d slots, %d thousandths of processors and %d bytes, but has {%v}", slots, cpus, memory, view.Spec)
	}
	return ""
}

// checkWishes is checkRoom for what the worlds of a host have asked for.
func (h *poolHistory) checkWishes(s sighting, view *musterv1.HostView) string {
	host := h.hostNamed(view.Name)
	for _, p := range view.Places {
		j := h.jobs[p.World]
		if j.WorldSpec == nil { // the test has submitted it beside the workload
			continue
		}
		gpus, named := j.gpus()
		asked := int(gpus * p.Ranks)
		hasGPUs := !named || len(p.Devices) == asked || (j.GetWholeHosts() && len(p.Devices) > asked)
		if !j.suits(host) || !hasGPUs {
			return "lacks the labels or the GPUs for " + p.World
		}
		if j.GetWholeHosts() && len(view.Places) > 1 {
			return "is shared, although it is a whole host of " + p.World
		}
		for _, other := range s.hosts {
			for _, q := range other.Places {
				if q != p && q.World == p.World && (j.DistinctHosts && other == view || h.hostNamed(other.Name).Labels[j.Same] != host.Labels[j.Same]) {
					return fmt.Sprintf("must not have a place of %s beside that on %s", p.World, other.Name)
				}
			}
		}
	}
	return ""
}

// lostItsDevices returns a run whose devices a host has given to another world. The cluster does so
// only if it does not hear of the process, or does not wait for it: a stop waits neither for a rank
// whose start is on its way, nor for one that a restart has replaced.
func (h *poolHistory) lostItsDevices(s sighting, view *musterv1.HostView, runs []Run) (_ Run, found bool) {
	for _, run := range runs {
		if run.Host != view.Name || !run.From.Before(s.From) || !run.To.IsZero() && run.To.Before(s.To.Add(leeway+h.stall)) {
			continue
		}
		taken := slices.ContainsFunc(view.Places, func(p *musterv1.HostedPlace) bool {
			return p.World != run.World && shareOne(p.Devices, h.heldDevices(run))
		})
		since := Span{run.From.Add(-h.lease), s.To}
		if taken && (run.Signaled.IsZero() || run.Signaled.Sub(run.From) > leeway+h.stall) && !h.disturbed(since, run.Host, "") &&
			len(h.asked(run.World, since, toRestart)) == 0 {
			return run, true
		}
	}
	return Run{}, false
}

// checkTeams is checkRoom for the limits of teams. A lower limit stops nothing, so only a world
// that has got a place since the read before shows that its team was within its limits.
func (h *poolHistory) checkTeams(before, s sighting, view *musterv1.HostView) string {
	for _, p := range view.Places {
		team := h.jobs[p.World].team
		if team == "" || !isNewPlace(before, view, p) {
			continue
		}
		limits := h.limitsDuring(team, Span{before.From, s.To})
		if len(limits) == 0 {
			continue
		}
		if held := h.withoutAdmitted(before, s, team, limits); slices.Contains(held, p) {
			all, firm := h.holding(held)
			return fmt.Sprintf("takes %s, with which team %s holds %+v, and %+v without preemptible worlds, beyond {%v}",
				p.World, team, all, firm, limits[0].limits)
		}
	}
	return ""
}

func isNewPlace(before sighting, view *musterv1.HostView, p *musterv1.HostedPlace) bool {
	ofThisWorld := func(q *musterv1.HostedPlace) bool { return q.World == p.World }
	return !slices.ContainsFunc(before.host(view.Name).GetPlaces(), ofThisWorld)
}

// withoutAdmitted returns the places of a team, without the new ones that its limits have allowed.
// The limits may have changed between two new places. So it takes away, again and again, a place
// that can have been the last to come.
func (h *poolHistory) withoutAdmitted(before, s sighting, team string, limits []change) (held []*musterv1.HostedPlace) {
	isNew := map[*musterv1.HostedPlace]bool{}
	for _, host := range s.hosts {
		for _, p := range host.Places {
			if h.jobs[p.World].team == team {
				held = append(held, p)
				isNew[p] = isNewPlace(before, host, p)
			}
		}
	}
	mayBeLast := func(p *musterv1.HostedPlace) bool {
		return isNew[p] && slices.ContainsFunc(limits, func(c change) bool { return h.admits(c.limits, held, p) })
	}
	for i := slices.IndexFunc(held, mayBeLast); i >= 0; i = slices.IndexFunc(held, mayBeLast) {
		held = slices.Delete(held, i, i+1)
	}
	return held
}

// admits reports whether some limits allow a place as the last of those that a team holds.
func (h *poolHistory) admits(l *musterv1.TeamLimits, held []*musterv1.HostedPlace, p *musterv1.HostedPlace) bool {
	all, firm := h.holding(held)
	below := func(most *uint32, held, more int) bool { return most == nil || more == 0 || held <= int(*most) }
	fitsMaximum := below(l.MaxSlots, all.slots, 1) && below(l.MaxGpus, all.gpus, len(p.Devices))
	fitsShare := below(l.Slots, firm.slots, 1) && below(l.Gpus, firm.gpus, len(p.Devices))
	return fitsMaximum && (h.jobs[p.World].Preemptible || fitsShare)
}

type teamHolding struct{ slots, gpus int }

// holding returns the sum of some places, and of those whose worlds are not preemptible.
func (h *poolHistory) holding(places []*musterv1.HostedPlace) (all, firm teamHolding) {
	for _, p := range places {
		all = teamHolding{all.slots + int(p.Ranks), all.gpus + len(p.Devices)}
		if !h.jobs[p.World].Preemptible {
			firm = teamHolding{firm.slots + int(p.Ranks), firm.gpus + len(p.Devices)}
		}
	}
	return all, firm
}

// limitsDuring returns the requests whose limits a team may have had in a span; none if it may have
// had no limits, or unknown ones.
func (h *poolHistory) limitsDuring(team string, span Span) []change {
	for _, c := range slices.Backward(h.changes) {
		if c.wish == toLimitTeam && c.subject == team && !c.To.IsZero() && c.To.Before(span.From) {
			if since := (Span{c.From, span.To}); !h.record.restoredDuring(since) {
				return h.asked(team, since, toLimitTeam)
			}
			break
		}
	}
	return nil
}
