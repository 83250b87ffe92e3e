package workload

import (
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Allowance checks that a user exceeds the limit for each user only while an allowance lasts.
const Allowance Check = "allowance"

// greedyName is the name of the greedy user's identity, and also of its team.
func (d *duel) greedyName() string { return "greedy-" + d.host.Name }

// allow limits each user of the greedy team to one GPU, but allows the greedy user the whole host.
func (d *duel) allow(priority int32, lasts time.Duration) {
	name := d.greedyName()
	limits := &musterv1.TeamLimits{Gpus: new(d.host.Slots), MaxGpusPerUser: new(uint32(1))}
	insist(d.cfg, name, d.admin.SetTeam, &musterv1.SetTeamRequest{Team: name, Limits: limits, ResetFields: []string{"max_time_ns"}})
	insist(d.cfg, name, d.admin.SetTeam, &musterv1.SetTeamRequest{Team: name, Allow: &musterv1.SetTeamRequest_Allow{
		User: name, MaxGpus: new(d.host.Slots), Priority: priority, ForNs: int64(lasts),
	}})
}

// outlastAllowance lets the greedy user fill the host and the queue under an allowance, which then
// expires or is removed. The running world must go on. The waiting one must lose its priority, and
// must not start when the host is free.
func (d *duel) outlastAllowance() {
	const priority = 5
	name := d.greedyName()
	runs := d.plainWorld("allowed-"+d.host.Name, d.host.Slots, Script{StepTime: time.Hour})
	waits := d.plainWorld("too-late-"+d.host.Name, d.host.Slots, Script{StepTime: time.Hour})
	small := d.plainWorld("within-"+d.host.Name, 1, Script{StepTime: time.Hour})
	runs.Priority, waits.Priority = priority, priority
	fail := func(format string, args ...any) {
		d.cfg.Record.Failf(Allowance, time.Now(), []string{runs.World, waits.World, small.World}, format, args...)
	}

	d.allow(priority, time.Hour)
	insist(d.cfg, runs.World, d.greedy.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: runs})
	if !d.await(time.Now(), cleanupTime, func() bool { return len(d.runsOf(runs.World)) == int(d.host.Slots) }) {
		fail("%s does not start within its allowance", runs.World)
		return
	}
	insist(d.cfg, waits.World, d.greedy.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: waits})
	insist(d.cfg, small.World, d.greedy.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: small})
	if lasts := d.seconds(0, 8); lasts > 0 {
		d.allow(priority, lasts)
		time.Sleep(lasts)
	} else {
		insist(d.cfg, name, d.admin.SetTeam, &musterv1.SetTeamRequest{Team: name, Disallow: name})
	}

	hasLostPriority := func() bool {
		view := insist(d.cfg, waits.World, d.admin.View, &musterv1.ViewRequest{Worlds: []string{waits.World}})
		return len(view.GetWorlds()) == 1 && view.Worlds[0].Spec.Priority == 0
	}
	switch {
	case !d.await(time.Now(), handover, hasLostPriority):
		fail("%s keeps its priority after the allowance", waits.World)
	case !d.runs(runs.World):
		fail("%s has ended with the allowance", runs.World)
	}
	insist(d.cfg, runs.World, d.admin.Stop, &musterv1.StopRequest{Worlds: []string{runs.World}, ProcTimeoutNs: int64(time.Millisecond)})
	switch hasStarted := d.await(time.Now(), cleanupTime, func() bool { return d.runs(small.World) }); {
	case len(d.runsOf(waits.World)) > 0:
		fail("%s has exceeded the limit for each user after the allowance", waits.World)
	case !hasStarted:
		fail("%s does not start within the limit for each user", small.World)
	}
	d.clear(hog{name: waits.World, worlds: []string{waits.World}}, small.World)
}
