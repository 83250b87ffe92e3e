package scheduler

import (
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Shortage classifies the wait of the world at an index of the queue. whyNever is empty unless no
// wait can help: the world is impossible, or exceeds a limit although its team holds nothing.
//
// A pool without any host proves nothing against a world, since hosts are yet to join.
func (r *Result) Shortage(i int) (_ musterv1.JobSummary_Shortage, whyNever string) {
	shortage, whyNever := r.explain(i).shortage()
	return shortage, r.Queue[i].withOwnName(whyNever)
}

func (r *Result) findShortage(i int, e *explanation) (_ musterv1.JobSummary_Shortage, whyNever string) {
	w, why := r.Queue[i].world, r.Queue[i].reason
	if w.onlyReserved || len(r.pass.nodes) == 0 {
		return musterv1.JobSummary_SHORTAGE_UNSPECIFIED, ""
	}
	impossible, _ := e.impossible()
	if impossible != "" || why == nil {
		return musterv1.JobSummary_SHORTAGE_UNSPECIFIED, withoutReference(impossible)
	}
	if why.together != nil {
		w = why.together.w
	}
	switch {
	case why.kind == overLimit:
		return shortageOf(why.limit), r.whyAlwaysLimited(w)
	case why.kind == lacksRoom && !r.fitsInOpenHosts(w):
		return musterv1.JobSummary_SHORTAGE_OUT_OF_SERVICE, ""
	}
	return musterv1.JobSummary_SHORTAGE_UNSPECIFIED, ""
}

// AwaitsMaintenance reports whether the world at an index of the queue needs hosts that are out of
// service, and one that could run it is only closed to it by a planned drain.
func (r *Result) AwaitsMaintenance(i int) bool { return r.explain(i).awaitsMaintenance() }

func (r *Result) findMaintenance(i int, e *explanation) bool {
	if shortage, _ := e.shortage(); shortage != musterv1.JobSummary_SHORTAGE_OUT_OF_SERVICE {
		return false
	}
	w := r.Queue[i].world
	if together := r.Queue[i].reason.together; together != nil {
		w = together.w
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.pass.inOrder {
		plan := n.Record.Scheduling
		if plan.GetDrainByNs() == 0 || plan.IsOutOfService {
			continue
		}
		for _, member := range w.members() {
			if h := r.pass.hindranceOn(member, n); h == isCordoned || h == isDrainedTooSoon {
				return true
			}
		}
	}
	return false
}

// whyAlwaysLimited describes a limit that w exceeds by itself; "" if there is none.
func (r *Result) whyAlwaysLimited(w *world) string {
	limit := w.exceeds(r.pass.limits[w.Record.Team], fsm.Holding{}, w.need())
	if limit == (fsm.Limit{}) {
		return ""
	}
	return r.whyLimited(w, &reason{kind: overLimit, limit: limit, need: w.need()})
}

// fitsInOpenHosts reports whether a world or a gang would fit if the hosts in service were idle.
func (r *Result) fitsInOpenHosts(w *world) bool {
	if w.gang != nil {
		return r.fitsAlone(w)
	}
	return r.whyNever(w) == "" // worlds of one kind share this search
}

func shortageOf(l fsm.Limit) musterv1.JobSummary_Shortage {
	isOfGPUs := l.Unit == "GPU"
	switch {
	case l.PerUser && isOfGPUs:
		return musterv1.JobSummary_SHORTAGE_USER_GPUS
	case l.PerUser:
		return musterv1.JobSummary_SHORTAGE_USER_SLOTS
	case isOfGPUs:
		return musterv1.JobSummary_SHORTAGE_TEAM_GPUS
	}
	return musterv1.JobSummary_SHORTAGE_TEAM_SLOTS
}

// HasHostsOutOfService reports whether some hosts that could run the world at an index of the queue
// are out of service for now.
func (r *Result) HasHostsOutOfService(i int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pass.outOfService(r.Queue[i].world) != ""
}
