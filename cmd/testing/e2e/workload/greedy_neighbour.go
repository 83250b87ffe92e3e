package workload

import (
	"time"

	musterv1 "muster/proto/muster/v1"
)

// cancelDuringDrain checks that the stop of one world leaves its neighbour the drain's grace.
func (d *duel) cancelDuringDrain() {
	const saveTime, drainGrace = 8 * time.Second, time.Minute
	saver := d.plainWorld("saver-"+d.host.Name, 1, Script{StepTime: time.Hour, Linger: saveTime})
	canceled := d.plainWorld("canceled-"+d.host.Name, 1, Script{StepTime: time.Hour, Deaf: true, Claims: d.percent(70), SlowStop: true})
	subjects := []string{saver.World, canceled.World}
	for _, spec := range []*musterv1.WorldSpec{saver, canceled} {
		insist(d.cfg, spec.World, d.admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: spec})
	}
	if !d.await(time.Now(), cleanupTime, func() bool { return d.runs(saver.World) && d.runs(canceled.World) }) {
		d.cfg.Record.Failf(Progress, time.Now(), subjects, "%v do not start on an idle host", subjects)
		return
	}
	time.Sleep(time.Second) // for the join
	insist(d.cfg, saver.World, d.admin.ScheduleHost, &musterv1.ScheduleHostRequest{
		Host: d.host.Name, State: musterv1.Scheduling_STATE_DRAINING, StopAll: true, ProcTimeoutNs: int64(drainGrace),
	})
	time.Sleep(d.seconds(0, 3))
	insist(d.cfg, canceled.World, d.admin.Stop, &musterv1.StopRequest{Worlds: []string{canceled.World}, ProcTimeoutNs: int64(time.Second)})

	if !d.await(time.Now(), drainGrace+handover, func() bool { return !d.runs(saver.World) && !d.runs(canceled.World) }) {
		d.cfg.Record.Failf(Holding, time.Now(), subjects, "one of %v outlasts the grace of its drain", subjects)
	}
	if run := d.runsOf(saver.World)[0]; run.End == Killed {
		d.cfg.Record.Failf(Outcome, run.To, subjects, "%v is killed during its save, after a stop of %s", run, canceled.World)
	}
	insist(d.cfg, saver.World, d.admin.ScheduleHost, &musterv1.ScheduleHostRequest{Host: d.host.Name})
}
