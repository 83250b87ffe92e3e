package workload

import (
	"context"
	"fmt"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// This file has the users of a cluster whose hosts are often silent. Their programs never end by
// themselves, and they ask for little. So nearly each end of a run is the result of a fault.

// quietWorlds is the number of living worlds of StartQuiet.
const quietWorlds = 6

// quietOwner is the actor of StartQuiet.
type quietOwner struct{ *owner }

// StartQuiet is Start with one user, who keeps a few worlds of each kind of wait running. The
// cluster must follow the newest rules.
func StartQuiet(cfg Config) *Workload {
	ctx, stop := context.WithCancel(context.Background())
	admin := newOwners(&cfg, &watchers{}).users[0]
	u := quietOwner{admin}
	w := &Workload{cfg: &cfg, stop: stop, actors: []actor{u}, admin: admin}
	w.acting.Go(func() { u.act(ctx) })
	return w
}

func (u quietOwner) act(ctx context.Context) {
	u.stopWatching = func() {}
	u.rules.learn(fsm.MachineVersion, time.Now())
	for goesOn := true; goesOn; goesOn = waited(ctx, 3*time.Second) {
		s, ok := u.look()
		for living := len(s.living()); ok && living < quietWorlds; living++ {
			u.create()
		}
		if living := s.living(); len(living) > 0 && u.percent(12) {
			u.interrupt(drawOne(u.dice, living...))
		}
	}
}

func (u quietOwner) create() {
	u.mu.Lock()
	number := len(u.jobs)
	j := job{script: Script{StepTime: 2 * time.Second, Deaf: u.percent(30), Linger: u.seconds(0, 2)}, created: time.Now()}
	j.WorldSpec = &musterv1.WorldSpec{
		World: fmt.Sprint(jobPrefix, number+1), Shape: &musterv1.Shape{Dims: []uint32{u.between(1, 2)}},
		Exec: execOf(u.cfg, j.script), ProcsPerHost: 1, DistinctHosts: true,
		Timeouts: &musterv1.Timeouts{ProcTimeoutNs: int64(u.grace(u.cfg, 8))},
	}
	u.recoversAs(j, number%quietWorlds)
	u.jobs[j.World] = j
	u.mu.Unlock()
	_ = submit(u.owner, change{wish: toCreate, subject: j.World}, u.admin.Cluster().UpsertWorld, &musterv1.UpsertWorldRequest{Spec: j.WorldSpec})
}

// recoversAs gives a world one of the kinds of waits.
func (d dice) recoversAs(j job, kind int) {
	all := &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 3}
	switch kind {
	case 0: // a plain job
	case 1: // the default of sbatch
		j.Shape.Dims[0], j.Requeue, j.Restart, all.MaxRestarts = 2, true, all, 0
	case 2:
		j.Requeue, j.Restart, j.ReplaceAfterNs = true, all, new(int64(d.seconds(5, 40)))
	case 3:
		j.Restart, all.Ranks = all, musterv1.RestartPolicy_RANKS_FAILED
	default:
		j.Restart = all
	}
	if d.percent(30) { // it must not end the wait
		j.Timeouts.EvictionNs = int64(d.seconds(30, 60))
	}
	if d.percent(30) { // a pause is no hang
		j.Hang = &musterv1.HangPolicy{AfterNs: int64(d.seconds(6, 10)), Restart: j.Restart != nil}
	}
}

// interrupt restarts a world, or one of its ranks. It moves such a rank while its old run ends.
func (u quietOwner) interrupt(w *musterv1.WorldView) {
	request := &musterv1.RestartRequest{World: w.World, Generation: w.Generation, All: u.percent(40)}
	if !request.All {
		request.Ranks = []uint32{u.Uint32N(w.Spec.Shape.Dims[0])}
	}
	if w.Spec.Restart == nil { // the restart of a plain job would hide its wait
		return
	}
	err := submit(u.owner, change{wish: toRestart, subject: w.World}, u.admin.Cluster().Restart, request)
	for _, p := range w.Procs {
		if err == nil && slices.Contains(request.Ranks, p.Proc.Rank) && p.Machine != "" {
			u.changeHost(change{wish: toDrain, subject: p.Machine, waits: true})
			u.schedule(p.Machine, toOpen)
		}
	}
}

// Requeue requeues a world, as Drain drains.
func (w *Workload) Requeue(world string) {
	request := &musterv1.RestartRequest{World: world, All: true, Requeue: true}
	_ = submit(w.admin, change{wish: toRequeue, subject: world}, w.admin.admin.Cluster().Restart, request)
}
