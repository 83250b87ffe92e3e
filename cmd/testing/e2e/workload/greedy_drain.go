package workload

import (
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// preemptBeforeDrain submits a world that would end before a drain if it started at once. Its
// victim uses all of its grace. So the world must either start, or leave the victim alone.
func (d *duel) preemptBeforeDrain() {
	const limit, grace, stopMargin = 12 * time.Second, time.Second, time.Second
	victim := d.plainWorld("victim-"+d.host.Name, d.host.Slots, Script{StepTime: time.Hour, Deaf: true})
	victim.Preemptible, victim.Timeouts = true, &musterv1.Timeouts{ProcTimeoutNs: day}
	urgent := d.plainWorld("urgent-"+d.host.Name, d.host.Slots, Script{StepTime: time.Hour})
	urgent.Priority, urgent.TimeLimitNs, urgent.Timeouts = 1, int64(limit), &musterv1.Timeouts{ProcTimeoutNs: int64(grace)}
	subjects := []string{victim.World, urgent.World}

	insist(d.cfg, victim.World, d.admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: victim})
	if !d.await(time.Now(), cleanupTime, func() bool { return d.runs(victim.World) }) {
		d.cfg.Record.Failf(Progress, time.Now(), subjects, "%s does not start on an idle host", victim.World)
		return
	}
	time.Sleep(d.seconds(0, 4)) // min-run may still protect the victim

	// slack is how long the urgent world can wait. The largest value suffices for any victim.
	enough := d.minRun + d.preemptWait + d.maxGrace + stopMargin + handover
	slack := drawOne(d.dice, d.seconds(1, 4), d.seconds(1, 12), enough)
	planned, by := time.Now(), slack+limit+grace+stopMargin
	insist(d.cfg, victim.World, d.admin.ScheduleHost, &musterv1.ScheduleHostRequest{
		Host: d.host.Name, State: musterv1.Scheduling_STATE_DRAINING, ByNs: int64(by), Backfill: true,
	})
	insist(d.cfg, urgent.World, d.admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: urgent})

	hasStarted := d.await(planned, by-time.Second, func() bool { return len(d.runsOf(urgent.World)) > 0 })
	wasStopped := slices.ContainsFunc(d.runsOf(victim.World), func(r Run) bool { return r.End != "" })
	// After an outage, the wait above may have lasted into the drain.
	wasDisturbed := slices.ContainsFunc(d.cfg.Record.Outages(), func(o Outage) bool {
		return o.Overlaps(Span{From: planned.Add(-d.cfg.Lease)})
	})
	switch {
	case hasStarted || wasDisturbed:
	case wasStopped:
		d.cfg.Record.Failf(InVain, time.Now(), subjects, "%s is stopped for %s, which the drain then keeps out", victim.World, urgent.World)
	case slack >= enough:
		d.cfg.Record.Failf(Progress, time.Now(), subjects, "%s does not preempt %s, although it could wait for %v", urgent.World, victim.World, slack)
	}
	d.clear(hog{name: victim.World, worlds: []string{victim.World}}, urgent.World)
}
