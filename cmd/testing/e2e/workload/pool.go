package workload

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// closedReason is the reason of each cordon and drain. The event about it quotes the reason.
const closedReason = "an owner has closed it"

// configure makes the scheduler impatient enough for a short test. A restore takes the settings
// back.
func (o *owners) configure(ctx context.Context) {
	d := dice{o.cfg.random(999)}
	request := &musterv1.SetRequest{Changes: []*musterv1.SettingChange{
		{Name: "min-run", Value: int64(d.seconds(0, 4))},
		{Name: "preempt-wait", Value: int64(d.seconds(0, 5))},
		{Name: "reserve-after", Value: int64(d.seconds(5, 20))},
	}}
	if labels := o.hosts[0].Labels; len(labels) > 0 && d.percent(50) {
		request.Changes = append(request.Changes, &musterv1.SettingChange{Name: "topology", List: strings.Join(slices.Sorted(maps.Keys(labels)), ",")})
	}
	var done time.Time
	for goesOn := true; goesOn; goesOn = waited(ctx, 3*time.Second) {
		if !done.IsZero() && !o.record.restoredDuring(Span{From: done}) {
			continue
		}
		began := time.Now()
		call, cancel := patiently()
		_, err := o.users[0].admin.Cluster().Set(call, request)
		cancel()
		if err != nil {
			continue
		}
		done = began
	}
}

// administer closes a host, or changes the limits of a team. It may also grant an allowance.
func (u *owner) administer() {
	if host := drawOne(u.dice, u.hosts...).Name; u.percent(55) {
		u.drain(host)
	} else if u.percent(25) {
		u.schedule(host, toCordon)
	} else {
		_ = u.limit(drawOne(u.dice, ownerTeams[1:]...), u.limits())
	}
	if u.percent(30) {
		drawOne(u.dice, u.users[1:]...).getAllowance(u)
	}
}

// getAllowance lets an administrator grant u a short allowance. Its GPU limit never binds, so all
// checks apply as before, and the team's own limits must hold in spite of it. outlastAllowance
// checks what it allows.
func (u *owner) getAllowance(admin *owner) {
	ctx, cancel := patiently()
	defer cancel()
	_, _ = admin.admin.Cluster().SetTeam(ctx, &musterv1.SetTeamRequest{ // u may not have logged in yet
		Team: u.team,
		Allow: &musterv1.SetTeamRequest_Allow{
			User: u.machine, MaxGpus: new(uint32(1000)), Priority: 1, ForNs: int64(admin.seconds(1, 30)),
		},
	})
}

// limit replaces the limits of a team.
func (u *owner) limit(team string, limits *musterv1.TeamLimits) error {
	return submit(u, change{wish: toLimitTeam, subject: team, limits: limits}, u.admin.Cluster().SetTeam,
		&musterv1.SetTeamRequest{Team: team, Limits: limits, ResetFields: []string{"gpus", "max_gpus", "slots", "max_slots"}})
}

func (u *owner) schedule(host string, v wish) {
	u.changeHost(change{wish: v, subject: host})
}

func (u *owner) changeHost(c change) {
	request := &musterv1.ScheduleHostRequest{Host: c.subject, ProcTimeoutNs: int64(c.grace), ByNs: int64(c.by)}
	if c.wish != toOpen {
		request.State, request.Reason = musterv1.Scheduling_STATE_CORDONED, closedReason
	}
	request.IsOff = c.wish == toSayOff
	if c.wish == toDrain {
		request.State = musterv1.Scheduling_STATE_DRAINING
		if u.rules.mayBePrevious(time.Now()) { // those rules refuse StopAll, and their drains never wait
			c.waits = false
		} else {
			request.StopAll = !c.waits
		}
	}
	if c.by > 0 {
		request.Reason = plannedReason
	}
	_ = submit(u, c, u.admin.Cluster().ScheduleHost, request)
}

// reopen opens the hosts that were closed, and reports whether there were any.
func (u *owner) reopen(s sighting) (found bool) {
	for _, host := range s.hosts {
		if host.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED {
			found = true
			u.schedule(host.Name, toOpen)
		}
	}
	return found
}

// declareOff ends the waits for the lost hosts whose machines are off.
func (u *owner) declareOff(s sighting) {
	for _, host := range s.hosts {
		isLost := host.Health == musterv1.Health_HEALTH_EXPIRED || host.Health == musterv1.Health_HEALTH_CONNECTION_FAILURE
		if isLost && u.cfg.IsOff != nil && u.cfg.IsOff(host.Name) {
			u.schedule(host.Name, toSayOff)
			u.record.Reach(DeclaredOff, host.Name)
		}
	}
}

// race gives the scheduler a reason to plan, and at the same time takes away what it plans with. So
// some requests reach the log between the state that a plan has read and the plan itself.
func (u *owner) race() {
	var racing sync.WaitGroup
	racing.Go(u.prepare(false))
	hosts := slices.DeleteFunc(slices.Clone(u.hosts), func(Host) bool { return u.percent(30) })
	// Commits take from less than a millisecond to many.
	u.scheduleAll(hosts, toCordon, time.Millisecond<<u.IntN(5))
	racing.Wait()
	u.scheduleAll(hosts, toOpen, 0)
}

// lure leaves a new world only a host that is silent but not lost yet, and reports whether there is
// one. The order then waits for an agent that may wake after its lease.
func (u *owner) lure(s sighting) bool {
	i := slices.IndexFunc(s.hosts, func(host *musterv1.HostView) bool {
		return hostWorks(host) && time.Duration(host.ReportAgeNs) > u.lease/3 && host.UsedSlots < host.Spec.Slots
	})
	if i < 0 {
		return false
	}
	others := slices.DeleteFunc(slices.Clone(u.hosts), func(host Host) bool { return host.Name == s.hosts[i].Name })
	u.scheduleAll(others, toCordon, 0)
	u.prepare(true)()
	u.scheduleAll(others, toOpen, 0)
	return true
}

// scheduleAll sends a request for each host, at random moments within some time, and waits for the
// answers.
func (u *owner) scheduleAll(hosts []Host, v wish, within time.Duration) {
	var asking sync.WaitGroup
	for _, host := range hosts {
		delay := time.Duration(u.Int64N(int64(within) + 1))
		asking.Go(func() {
			time.Sleep(delay)
			u.schedule(host.Name, v)
		})
	}
	asking.Wait()
}

// watchPlaces follows the events of the pool until ctx ends. Only events tell in which order a host
// was closed and a world was placed.
func (o *owners) watchPlaces(ctx context.Context) {
	request := &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_ASSIGNED, musterv1.Event_KIND_SCHEDULING}}
	for goesOn := true; goesOn; goesOn = waited(ctx, 100*time.Millisecond) {
		closed := map[string]bool{} // a new watch has missed events
		_ = o.users[0].admin.Cluster().Watch(ctx, request, func(answer *musterv1.WatchResponse) error {
			for _, e := range answer.Events {
				o.seeEvent(e, closed)
			}
			return nil
		})
	}
}

// seeEvent checks that no world gets a closed host. closed is what the earlier events have said.
func (h *poolHistory) seeEvent(e *musterv1.Event, closed map[string]bool) {
	if e.Kind == musterv1.Event_KIND_SCHEDULING {
		closed[e.Machine] = strings.Contains(e.Text, closedReason)
	}
	if !strings.HasPrefix(e.World, jobPrefix) {
		return
	}
	for _, name := range h.hostsIn(e) {
		h.notePlaced(e.Generation, name)
		if closed[name] {
			h.record.Failf(Devices, time.Now(), []string{e.World, name}, "event %d gives %s the host %s, which is closed", e.Number, e.World, name)
		}
	}
}

// hostsIn returns the hosts of an event. One about several hosts names them only in its text.
func (h *poolHistory) hostsIn(e *musterv1.Event) []string {
	return slices.DeleteFunc(strings.Fields(strings.ReplaceAll(e.Text, ",", " ")), func(name string) bool { return h.hostNamed(name).Slots == 0 })
}
