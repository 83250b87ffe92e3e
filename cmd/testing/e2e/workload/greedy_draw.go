package workload

import (
	"context"
	"math"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const day, year = int64(24 * time.Hour), int64(365 * 24 * time.Hour)

// hog is a world or job of a greedy user.
type hog struct {
	name   string
	worlds []string
	isJob  bool
	// mayIdle is true if it may pause, or wait for a role.
	mayIdle bool
}

// plainWorld returns a world for the host of the duel, with a GPU for each rank.
func (d *duel) plainWorld(name string, ranks uint32, s Script) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{ranks}}, ProcsPerHost: 1, Exec: execOf(d.cfg, s),
		Resources: &musterv1.Resources{Gpus: new(uint32(1))}, On: []*musterv1.Label{{Key: HostLabel, Value: d.host.Name}},
	}
}

// greedyScript draws a program that never obeys a signal.
func (d dice) greedyScript() Script {
	s := Script{StepTime: 500 * time.Millisecond, Deaf: true, Claims: d.percent(20), SaveEvery: drawOne(d, 0, 1)}
	if d.percent(60) {
		s.Trouble, s.Rank, s.Attempts, s.At = drawOne(d, Crash, Crash, Hang), d.between(0, 1), math.MaxUint32, int(d.between(1, 4))
	}
	return s
}

// greedyWorld draws extreme values for all that concerns the time of a world.
func (d *duel) greedyWorld(name string, ranks uint32, why pressure) *musterv1.WorldSpec {
	w := d.plainWorld(name, ranks, d.greedyScript())
	w.Private = why == byPreemption // the roles of a job must agree
	w.Timeouts = &musterv1.Timeouts{ProcTimeoutNs: drawOne(d.dice, day, day, int64(time.Second/10)), StartNs: year, EvictionNs: fsm.Never}
	w.Preemptible, w.Exec.ReadyJoin, w.ReplaceAfterNs = why == byPreemption, d.percent(25), new(day)
	w.Exec.StopSignal, w.FinishWithinNs = drawOne(d.dice, 0, harmlessSignal), drawOne(d.dice, 0, day)
	if d.percent(30) {
		w.Timeouts.LeaseNs, w.Timeouts.DeliveryNs = day, day
	}
	if w.TimeLimitNs = drawOne(d.dice, 0, year); why == byLimit {
		w.TimeLimitNs = int64(drawOne(d.dice, greedyMaxTime, greedyMaxTime/2))
	}
	if w.TimeLimitNs != 0 && d.percent(40) {
		w.RequeueAtLimit, w.Warn = 100, drawOne(d.dice, nil, &musterv1.TimeWarning{BeforeNs: w.TimeLimitNs / 2, Signal: harmlessSignal})
	}
	if d.percent(25) {
		w.OnFailure = drawOne(d.dice, musterv1.FailurePolicy_FAILURE_POLICY_KEEP, musterv1.FailurePolicy_FAILURE_POLICY_STOP)
		w.FinishWithinNs, w.ReplaceAfterNs = 0, nil
		return w
	}
	pause := int64(drawOne(d.dice, 0, d.maxGrace*9/10, time.Hour))
	w.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 1000, PauseNs: pause, MaxPauseNs: pause}
	w.Hang = drawOne(d.dice, nil, &musterv1.HangPolicy{AfterNs: drawOne(d.dice, int64(2*time.Second), day), Restart: true})
	if d.percent(40) {
		w.Restart.Ranks = musterv1.RestartPolicy_RANKS_FAILED
	} else if ranks > 1 && d.percent(25) {
		w.Elastic = &musterv1.Elastic{MinProcs: 1, MaxProcs: ranks}
	}
	return w
}

// idler draws a world that tries to stop its clock, which independent draws rarely achieve. It
// pauses briefly again and again, or one rank pauses while the other computes without joining.
func (d *duel) idler(name string) *musterv1.WorldSpec {
	w := d.plainWorld(name, 2, Script{StepTime: 200 * time.Millisecond, Trouble: Crash, Rank: 1, Attempts: math.MaxUint32, At: 1})
	ranks, pause := musterv1.RestartPolicy_RANKS_ALL, int64(d.maxGrace*9/10)
	if w.Exec.ReadyJoin = d.percent(50); w.Exec.ReadyJoin {
		ranks, pause = musterv1.RestartPolicy_RANKS_FAILED, int64(time.Hour)
	}
	w.Restart = &musterv1.RestartPolicy{Ranks: ranks, MaxRestarts: 1000, PauseNs: pause, MaxPauseNs: pause}
	return w
}

// submitHog sets the limits of the greedy team, and submits a world, an array or a job of roles.
func (d *duel) submitHog(name string, why pressure) hog {
	limits := &musterv1.TeamLimits{Gpus: new(d.host.Slots), MaxGpus: new(d.host.Slots), MaxTimeNs: int64(greedyMaxTime)}
	if why != byLimit {
		limits.MaxTimeNs = 0
	}
	if why == byPreemption {
		*limits.Gpus = 0
	}
	team := &musterv1.SetTeamRequest{Team: "greedy-" + d.host.Name, Limits: limits, ResetFields: []string{"max_time_ns"}}
	insist(d.cfg, name, d.admin.SetTeam, team)
	if d.percent(60) {
		w := d.greedyWorld(name, d.between(1, 2), why)
		if why == byLimit && d.percent(40) {
			w = d.idler(name)
		}
		insist(d.cfg, name, d.greedy.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: w})
		return hog{name: name, worlds: []string{name}, mayIdle: w.Restart.GetPauseNs() > 0}
	}
	first := &musterv1.RoleSpec{Name: "first", World: d.greedyWorld("", 1, why)}
	spec, h := &musterv1.JobSpec{Job: name, Roles: []*musterv1.RoleSpec{first}}, hog{name: name, isJob: true, mayIdle: true}
	if d.percent(30) {
		spec.Array = &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 1}}}
		h.worlds = []string{fsm.ReplicaName(spec, first, 0), fsm.ReplicaName(spec, first, 1)}
	} else {
		second := &musterv1.RoleSpec{Name: "second", Replicas: 1, World: d.greedyWorld("", 1, why)}
		second.After = []*musterv1.RoleCondition{{Role: first.Name, Until: musterv1.RoleCondition_UNTIL_LIVE}}
		first.Replicas, first.JobRestarts, spec.Roles = 1, drawOne[uint32](d.dice, 0, 100), append(spec.Roles, second)
		h.worlds = []string{fsm.ReplicaName(spec, first, 0), fsm.ReplicaName(spec, second, 0)}
	}
	insist(d.cfg, name, d.greedy.SubmitJob, &musterv1.SubmitJobRequest{Spec: spec})
	return h
}

func stopJobWithin(name string, grace time.Duration) *musterv1.ChangeJobRequest {
	stop := &musterv1.ChangeJobRequest_Stop{ProcTimeoutNs: int64(grace)}
	return &musterv1.ChangeJobRequest{Job: name, Change: &musterv1.ChangeJobRequest_Stop_{Stop: stop}}
}

// trick returns a function that sends a request, which the cluster may refuse.
func trick[Q, A any](d *duel, h hog, call func(context.Context, Q) (A, error), request Q) func() {
	return func() { _, _ = attempt(d.cfg, h.name, call, request) }
}

// tricks returns all commands by which a user could hope to gain time.
func (d *duel) tricks(draw dice, h hog) []func() {
	c, w := d.greedy, drawOne(draw, h.worlds...)
	scale := &musterv1.ChangeJobRequest_Scale_{Scale: &musterv1.ChangeJobRequest_Scale{Role: "second", Replicas: draw.between(0, 2)}}
	retry := &musterv1.ChangeJobRequest_Retry_{Retry: &musterv1.ChangeJobRequest_Retry{}}
	deferral := drawOne(draw,
		&musterv1.DeferRequest{Name: h.name, Change: &musterv1.DeferRequest_Hold{Hold: &musterv1.Hold{}}},
		&musterv1.DeferRequest{Name: h.name, Change: &musterv1.DeferRequest_Release_{Release: &musterv1.DeferRequest_Release{}}},
		&musterv1.DeferRequest{Name: w, Change: &musterv1.DeferRequest_BeginUnixMs{BeginUnixMs: time.Now().Add(3 * time.Second).UnixMilli()}})
	all := []func(){
		trick(d, h, c.Defer, deferral),
		trick(d, h, c.Stop, &musterv1.StopRequest{Worlds: drawOne(draw, h.worlds, []string{w}), ProcTimeoutNs: day}),
		trick(d, h, c.Restart, &musterv1.RestartRequest{World: w, All: true}),
		trick(d, h, c.Restart, &musterv1.RestartRequest{World: w, Ranks: []uint32{0}}),
		trick(d, h, c.Restart, &musterv1.RestartRequest{World: w, All: true, Merge: true, Exec: execOf(d.cfg, draw.greedyScript())}),
		trick(d, h, c.SetTimeLimit, &musterv1.SetTimeLimitRequest{World: w, TimeLimitNs: drawOne(draw, 0, year, int64(greedyMaxTime))}),
		trick(d, h, c.SetPriority, &musterv1.SetPriorityRequest{Name: h.name, Priority: drawOne[int32](draw, -1, 0)}),
		trick(d, h, c.DeleteWorld, &musterv1.DeleteWorldRequest{World: w}),
	}
	if !h.isJob {
		return append(all, trick(d, h, c.RunAgain, w))
	}
	return append(all,
		trick(d, h, c.ChangeJob, stopJobWithin(h.name, time.Duration(day))),
		trick(d, h, c.ChangeJob, &musterv1.ChangeJobRequest{Job: h.name, Change: scale}),
		trick(d, h, c.ChangeJob, &musterv1.ChangeJobRequest{Job: h.name, Change: retry}))
}

// resist repeats a few tricks until ctx ends. With all of them, a stop would hide the others.
func (d *duel) resist(ctx context.Context, draw dice, h hog) {
	chosen := draw.Perm(len(d.tricks(draw, h)))[:draw.IntN(4)]
	for len(chosen) > 0 && waited(ctx, time.Duration(draw.between(100, 4000))*time.Millisecond) {
		d.tricks(draw, h)[drawOne(draw, chosen...)]()
	}
}
