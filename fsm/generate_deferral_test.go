package fsm_test

import (
	"time"

	musterv1 "muster/proto/muster/v1"
)

// deferSometimes applies an entry that holds, releases or delays a job. It has a stream of random
// numbers of its own, so a history under older rules does not depend on it.
func (g *generator) deferSometimes() {
	if !g.drawsDeferral(7) {
		return
	}
	c := g.deferCommand()
	if g.Extreme && g.deferring.IntN(20) == 0 {
		c = withExtreme(g.deferring, c)
	}
	g.Apply(c)
}

// drawsDeferral is true once in n times, in the histories that have deferrals.
func (g *generator) drawsDeferral(n int) bool {
	return g.deferring != nil && g.State.MachineVersion() >= 7 && g.deferring.IntN(n) == 0
}

func (g *generator) deferCommand() *musterv1.Command {
	r := g.deferring
	var caller *musterv1.Caller
	if g.users != nil && r.IntN(4) == 0 {
		caller = g.users[r.IntN(len(g.users))]
	}
	meta := &musterv1.RequestMeta{Id: g.bytes(), Issued: g.State.Number()}
	q := &musterv1.DeferRequest{Meta: meta, Name: g.jobName() + []string{"", "", "-2", "-4", "-x-0"}[r.IntN(5)]}
	isDeferred := false
	if living := g.worlds(); len(living) > 0 && r.IntN(4) > 0 {
		w := living[r.IntN(len(living))]
		q.Name, isDeferred = w.World, w.Deferral != nil
		if w.Replica != nil && r.IntN(2) == 0 {
			q.Name = w.Replica.Job
		}
	}
	if r.IntN(10) == 0 {
		q.Tasks = []uint32{0, r.Uint32N(5)}
	}
	if g.State.MachineVersion() >= 8 && g.State.RestoreEpoch() != 0 && r.IntN(3) == 0 {
		release := &musterv1.DeferRequest_ReleaseRestored_{ReleaseRestored: &musterv1.DeferRequest_ReleaseRestored{}}
		return commandOf(caller, &musterv1.DeferRequest{Meta: meta, Change: release})
	}
	switch n := r.IntN(12); {
	case n < 2 || (isDeferred && n < 7):
		q.Change = &musterv1.DeferRequest_Release_{Release: &musterv1.DeferRequest_Release{}}
	case n < 6:
		q.Change = &musterv1.DeferRequest_Hold{Hold: g.hold()}
	case n < 9:
		q.Change = &musterv1.DeferRequest_BeginUnixMs{BeginUnixMs: g.beginTime()}
	case n < 10:
		q.Change = &musterv1.DeferRequest_DropDependencies_{DropDependencies: &musterv1.DeferRequest_DropDependencies{}}
	case n < 11:
		return commandOf(caller, &musterv1.RestartRequest{Meta: meta, World: q.Name, All: true, Requeue: true, Hold: g.hold()})
	default:
		limit := time.Duration(r.IntN(4)) * 20 * time.Second
		return commandOf(caller, &musterv1.SetTimeLimitRequest{Meta: meta, World: q.Name, TimeLimitNs: int64(limit), IncludeWaiting: true})
	}
	return commandOf(caller, q)
}

func (g *generator) hold() *musterv1.Hold {
	return &musterv1.Hold{Kind: musterv1.Hold_Kind(g.deferring.IntN(3)), Reason: "later"}
}

func (g *generator) beginTime() int64 { return g.State.WallMs() + g.deferring.Int64N(40_000) - 5_000 }

// deferral returns that of a submission, which mostly has none.
func (g *generator) deferral() *musterv1.Deferral {
	switch {
	case g.drawsDeferral(12):
		return &musterv1.Deferral{Hold: g.hold()}
	case g.drawsDeferral(10):
		return &musterv1.Deferral{BeginUnixMs: g.beginTime()}
	}
	return nil
}
