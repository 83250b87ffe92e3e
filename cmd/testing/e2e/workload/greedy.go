package workload

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// The checks against greedy users.
const (
	Holding Check = "holding" // no world keeps hosts for longer than granted
	Quota   Check = "quota"   // a world within the quota of its team gets the room of borrowers in time
	InVain  Check = "in-vain" // no victim is stopped for a world that a drain then keeps out
)

const (
	// HostLabel must have the name of each host, for RunGreedy.
	HostLabel = "name"
	// greedyRounds is the number of submissions of each greedy user.
	greedyRounds = 6
	// greedyMaxTime is the max-time of their teams, in the rounds that have one.
	greedyMaxTime = 8 * time.Second
	// handover is the time for stop-margin, for killed processes to end, and for the next to start.
	handover = 3 * time.Second
)

// grants are the settings that bound a greedy user.
type grants struct{ minRun, preemptWait, maxGrace time.Duration }

// duel is a greedy user and a rival, who have one host for themselves. Each has a team.
type duel struct {
	dice
	grants
	cfg                  *Config
	host                 Host
	admin, greedy, rival *client.Cluster
}

// RunGreedy lets a greedy user try to keep each host, which needs two slots with a GPU each. The
// checks need exact times, so no other users may act, and faults may strike only servers.
func RunGreedy(cfg Config) {
	admin, draw := cfg.Connect("greedy-admin"), dice{cfg.random(2000)}
	defer admin.Close()
	g := grants{draw.seconds(0, 4), draw.seconds(0, 5), drawOne(draw, 0, 2*time.Second, 6*time.Second, 10*time.Second)}
	insist(&cfg, "", admin.Cluster().Set, &musterv1.SetRequest{Changes: []*musterv1.SettingChange{
		{Name: "min-run", Value: int64(g.minRun)}, {Name: "preempt-wait", Value: int64(g.preemptWait)},
		{Name: "max-grace", Value: int64(g.maxGrace)}, {Name: "stop-margin", Value: int64(time.Second)}, {Name: "reserve-after"},
	}})
	var duels sync.WaitGroup
	for i, host := range cfg.Hosts {
		duels.Go(func() {
			d := &duel{dice: dice{cfg.random(uint64(2001 + i))}, grants: g, cfg: &cfg, host: host, admin: admin.Cluster()}
			greedy, rival := d.invite("greedy"), d.invite("rival")
			defer greedy.Close()
			defer rival.Close()
			d.greedy, d.rival = greedy.Cluster(), rival.Cluster()
			if d.percent(50) { // the rounds must then hold for a user with an allowance
				d.allow(0, 24*time.Hour)
			}
			for round := 0; round < greedyRounds && len(cfg.Record.Violations()) == 0; round++ {
				d.play(fmt.Sprintf("%s-%d", host.Name, round))
			}
			if len(cfg.Record.Violations()) == 0 {
				d.cancelDuringDrain()
			}
			if len(cfg.Record.Violations()) == 0 {
				d.preemptBeforeDrain()
			}
			if len(cfg.Record.Violations()) == 0 {
				d.outlastAllowance()
			}
		})
	}
	duels.Wait()
}

// attempt sends a request, and notes it in the timeline.
func attempt[Q, A any](cfg *Config, subject string, call func(context.Context, Q) (A, error), request Q) (A, error) {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTime)
	defer cancel()
	answer, err := call(ctx, request)
	cfg.Record.Notef(subject, "%T {%v}: %v", request, request, err)
	return answer, err
}

// insist is attempt for a request that must succeed.
func insist[Q, A any](cfg *Config, subject string, call func(context.Context, Q) (A, error), request Q) A {
	answer, err := attempt(cfg, subject, call, request)
	if err != nil {
		cfg.Record.Failf(Progress, time.Now(), []string{subject}, "%T has failed: %v", request, err)
	}
	return answer
}

// invite returns a client of a new team. Worlds of the role user would need Unix users.
func (d *duel) invite(side string) *client.Client {
	name, token := side+"-"+d.host.Name, tlsconf.NewToken(tlsconf.KindIdentity, "")
	answer := insist(d.cfg, name, d.admin.Invite, &musterv1.InviteRequest{
		Name: name, Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR, Team: name}, TokenHash: token.Hash(),
	})
	insist(d.cfg, name, d.admin.SetTeam, &musterv1.SetTeamRequest{Team: name, Limits: &musterv1.TeamLimits{Gpus: new(d.host.Slots)}})
	token.Fingerprint = tlsconf.Fingerprint(answer.GetFingerprint())
	return d.cfg.ConnectAs(name, token.Text())
}

// pressure is why a greedy user must leave.
type pressure string

const (
	byLimit      pressure = "its time limit"
	byPreemption pressure = "the arrival of a world within its quota"
	byDrain      pressure = "a drain"
)

// play plays one round.
func (d *duel) play(round string) {
	why := drawOne(d.dice, byLimit, byLimit, byPreemption, byPreemption, byDrain)
	h, rival := d.submitHog("hog-"+round, why), d.plainWorld("rival-"+round, d.host.Slots, Script{StepTime: time.Hour})
	if !d.await(time.Now(), cleanupTime, func() bool { return len(d.runsOf(h.name)) > 0 }) {
		d.cfg.Record.Failf(Progress, time.Now(), []string{h.name}, "%s does not start on an idle host", h.name)
		return
	}
	wait, tricks := d.seconds(0, 3), dice{d.cfg.random(d.Uint64())}
	ctx, stop := context.WithCancel(context.Background())
	var resisting sync.WaitGroup
	resisting.Go(func() { d.resist(ctx, tricks, h) })
	time.Sleep(wait)

	check, granted := Holding, d.maxGrace
	isGiven := func() bool { return len(d.runsOf(rival.World)) == int(d.host.Slots) }
	switch why {
	case byLimit:
		if granted += greedyMaxTime - wait; h.mayIdle {
			granted += d.maxGrace
		}
		rival.Priority = 1 // so that no new turn of the greedy user comes first
		insist(d.cfg, h.name, d.admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: rival})
	case byPreemption:
		check, granted = Quota, d.minRun+d.preemptWait+d.maxGrace
		insist(d.cfg, h.name, d.rival.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: rival})
	case byDrain:
		isGiven = d.isVacant
		insist(d.cfg, h.name, d.admin.ScheduleHost, &musterv1.ScheduleHostRequest{
			Host: d.host.Name, State: musterv1.Scheduling_STATE_DRAINING, StopAll: true,
		})
	}
	if !d.await(time.Now(), granted+handover, func() bool { return !d.runs(h.name) && isGiven() }) {
		d.cfg.Record.Failf(check, time.Now(), append(h.worlds, h.name, rival.World),
			"%s keeps %s for more than %v in spite of %s; it still runs: %t", h.name, d.host.Name, granted, why, d.runs(h.name))
	}
	stop()
	resisting.Wait()
	d.clear(h, rival.World)
}

// clear leaves the host idle and open.
func (d *duel) clear(h hog, rival string) {
	if h.isJob {
		_, _ = attempt(d.cfg, h.name, d.admin.ChangeJob, stopJobWithin(h.name, time.Millisecond)) // it may have ended
	}
	insist(d.cfg, h.name, d.admin.Stop, &musterv1.StopRequest{Worlds: append(h.worlds, rival), ProcTimeoutNs: int64(time.Millisecond)})
	insist(d.cfg, h.name, d.admin.ScheduleHost, &musterv1.ScheduleHostRequest{Host: d.host.Name})
}

// await reports whether something comes true within some time. The cluster's clock stands still
// without a leader, so each outage adds the time for an election and for hosts to return.
func (d *duel) await(from time.Time, within time.Duration, holds func() bool) bool {
	for ; !holds(); time.Sleep(250 * time.Millisecond) {
		deadline := from.Add(within)
		for _, o := range d.cfg.Record.Outages() {
			if o.Overlaps(Span{From: from.Add(-d.cfg.Lease)}) {
				deadline = deadline.Add(d.cfg.Lease)
			}
		}
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// runsOf returns the runs of a world or job.
func (d *duel) runsOf(name string) []Run {
	return slices.DeleteFunc(d.cfg.Record.Runs(), func(r Run) bool { return !strings.HasPrefix(r.World, name) })
}

func (d *duel) runs(name string) bool {
	return slices.ContainsFunc(d.runsOf(name), func(r Run) bool { return r.End == "" })
}

func (d *duel) isVacant() bool {
	answer := insist(d.cfg, d.host.Name, d.admin.Hosts, &musterv1.HostsRequest{Hosts: []string{d.host.Name}})
	return len(answer.GetHosts()) == 1 && len(answer.Hosts[0].Places) == 0
}
