package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// shiftTimes adds ns to every time in a state that was just loaded, but results in no time before
// -maxClock. It changes records in place, since nothing has read them yet. Members get a new lease
// instead, so spawn orders become due now.
func (s *State) shiftTimes(ns int64) {
	shift := func(t *int64) { *t = shifted(*t, ns) }
	for _, w := range s.worldsFrom("") {
		shiftWorld(w.rec, ns)
	}
	for _, rec := range s.ended {
		shiftWorld(rec, ns)
	}
	for _, j := range s.jobs.byName.Values() {
		shift(&j.rec.Condition.SinceNs)
		shiftGPUTrouble(j.rec.GpuStrikes, nil, ns)
		if j.rec.FirstCause != nil {
			shift(&j.rec.FirstCause.AtNs)
		}
		for _, f := range j.rec.Failures {
			shift(&f.Cause.AtNs)
		}
		for _, r := range j.rec.Roles {
			for _, c := range r.Past.GetCounted() {
				shift(&c.AtNs)
			}
		}
	}
	for p := range s.history.byEnd.Scan {
		shift(&p.endedNs)
	}
	for _, op := range sorted(s.stops) {
		shift(&op.rec.DeadlineNs)
		if op.rec.Done {
			shift(&op.rec.DoneNs)
		}
		for _, t := range op.targets {
			if t.DueNs != 0 {
				shift(&t.DueNs)
			}
		}
	}
	for _, h := range unsorted(nil, s.pool.hosts) {
		shiftGPUs(h.rec.Gpus, ns)
		if h.rec.Scheduling != nil {
			shift(&h.rec.Scheduling.SinceNs)
		}
		for _, f := range h.rec.Failures {
			shift(&f.AtNs)
		}
	}
	for _, waiting := range unsorted(nil, s.pending) {
		for i := range waiting {
			if waiting[i].kind == orderSpawn {
				waiting[i].dueNs = s.core.ClockNs
			} else if waiting[i].dueNs != 0 {
				shift(&waiting[i].dueNs)
			}
		}
	}
	for _, e := range s.events.all() {
		shift(&e.ClockNs)
	}
	for _, a := range s.archives.Values() {
		shift(&a.UsedNs)
	}
	for _, b := range s.backlogs {
		for _, e := range b.Events {
			shift(&e.ClockNs)
		}
	}
}

func shifted(atNs, byNs int64) int64 { return max(atNs+byNs, -maxClock) }

// shiftWorld adds ns to the times of a world's timers and causes.
func shiftWorld(rec *musterv1.WorldRecord, ns int64) {
	done := make([]*int64, 0, 32) // several timers may count from one time, which must move only once
	for i := range worldTimers {
		for _, t := range worldTimers[i].shift(rec) {
			if t != nil && !slices.Contains(done, t) {
				done = append(done, t)
				*t = shifted(*t, ns)
			}
		}
	}
	move := cmp.Or(rec.Move, &musterv1.PlannedMove{})
	for _, t := range []*int64{
		ifSet(&rec.PlacedNs), ifSet(&rec.ChargedNs), ifSet(&rec.SavedNs), ifSet(&move.DeadlineNs), ifSet(&move.NoticeNs),
	} {
		if t != nil {
			*t = nonZero(shifted(*t, ns))
		}
	}
	shiftCause(rec.FirstCause, ns)
	shiftGPUTrouble(rec.GpuStrikes, rec.GpuCause, ns)
	for _, r := range rec.Counted {
		r.AtNs = shifted(r.AtNs, ns)
	}
	for _, c := range rec.EarlierCauses {
		shiftCause(c, ns)
	}
}

// shiftCause adds ns to the times of a cause, which may be nil.
func shiftCause(c *musterv1.Cause, ns int64) {
	if c == nil {
		return
	}
	if c.AtNs = shifted(c.AtNs, ns); c.Gpu.GetAtNs() != 0 {
		c.Gpu.AtNs = shifted(c.Gpu.AtNs, ns)
	}
}
