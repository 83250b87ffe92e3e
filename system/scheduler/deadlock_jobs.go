package scheduler

import (
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A job gives way as a world does (deadlock.go), but with all its roles. A pass decides that only
// if it has decided nothing else, so the jobs are as the pool has them.

// stuckJobs is what a pass knows about stuck jobs.
type stuckJobs struct {
	byPosition map[int]*stuckJob
	// mayYield has those that may end their attempts, the last in the queue first.
	mayYield []*stuckJob
	blocked  []fsm.Room // what the blocked ones hold, for each node
}

// judgeStuckJobs finds the stuck jobs, and which of them may end their attempts.
func (p *pass) judgeStuckJobs() {
	for _, j := range slices.Backward(p.findStuckJobs()) {
		if p.jobs.byPosition == nil {
			p.jobs.byPosition, p.jobs.blocked = map[int]*stuckJob{}, make([]fsm.Room, len(p.nodes))
		}
		if p.jobs.byPosition[j.position] = j; j.works(p.nowNs) {
			continue
		}
		j.isBlocked = true
		w, own := p.queue[j.position].world, make([]fsm.Room, len(p.nodes))
		for _, other := range j.placed {
			p.addRoom(own, other, +1)
			p.addRoom(p.jobs.blocked, other, +1)
		}
		j.isHopeless = !p.fitsIn(w, func(n *node) fsm.Room { return n.size.Minus(own[n.index]) })
		j.fitsAnew = j.isHopeless && p.fitsIn(j.asGang(p.settings), idleView)
		// A later role that never fits beside the earlier ones may still run after them.
		mustFollow := j.isHopeless && !j.fitsAnew && !j.lacks.Role.WasLive && p.fitsIn(w, idleView)
		if j.isSettled() && !mustFollow {
			p.jobs.mayYield = append(p.jobs.mayYield, j)
		}
	}
}

func (p *pass) fitsIn(w *world, room view) bool {
	return p.fits(search{w: w, hosts: p.choiceOf(w).all, room: room})
}

// mayOvertake reports whether j, which may be nil, may take reserved room: only if the reservation
// would otherwise wait for it in turn. One with a time does not, so that promise is kept.
func (p *pass) mayOvertake(j *stuckJob, v *verdict) bool {
	hasTime := func(r *reservation) bool { return r != nil && r.atNs != never }
	if j == nil || !j.isBlocked || hasTime(v.team.kept) ||
		slices.ContainsFunc(v.choice.all, func(one feasibleHost) bool { return hasTime(one.kept) }) {
		return false
	}
	return slices.ContainsFunc(p.reservations, p.awaitsBlockedJobs) || slices.ContainsFunc(j.placed, func(w *world) bool {
		return v.team.awaits(w) || v.team.keptFor[w.Record.Owner].awaits(w)
	})
}

// awaitsBlockedJobs reports whether a host of r cannot do without the room of blocked jobs, or
// lacks nothing else. They count together, since they may wait for each other.
func (p *pass) awaitsBlockedJobs(r *reservation) bool {
	for n, need := range r.layout.byNode(r.world) {
		held := p.jobs.blocked[n.index]
		if r.atNs == never && (!n.size.Minus(held).Covers(need) || !n.free.Covers(need) && n.free.Plus(held).Covers(need)) {
			return true
		}
	}
	return false
}

// breakJobDeadlock lets jobs give way for w, which does not fit. It reports whether any does.
func (p *pass) breakJobDeadlock(w *world, v *verdict, position int) bool {
	own := p.jobs.byPosition[position]
	switch {
	case len(p.commands) > 0:
		return false
	case own != nil && p.releaseIdleRoles(own):
		return true
	case own != nil && own.fitsAnew && own.isSettled(): // its other roles are in its way
		p.regroup(own, own.together, own.spare)
		return true
	case len(p.jobs.mayYield) == 0 || own == nil && (v.noJobGivesWay || !p.isOverdue(w)):
		return false
	}
	v.noJobGivesWay = true
	room := unreserved(p.freedView, w.endFrom(p.nowNs))
	if p.mayOvertake(own, v) || len(w.Places) > 0 {
		room = p.freedView
	}
	// Programs without a restart policy lose their work, so they end only if nothing else can help.
	isBlocked := own != nil && own.isBlocked || len(w.Places) > 0 && !fsm.MakesProgress(w.Record, p.nowNs)
	isDeadlock := isBlocked && !p.fitsWithout(w, p.freedView, p.endingByThemselves(w))
	var jobs, lastResort []*stuckJob
	for _, j := range p.jobs.mayYield {
		switch {
		case j == own || j.position < position && !j.isHopeless:
		case j.expectsRestarts():
			jobs = append(jobs, j)
		case isDeadlock:
			lastResort = append(lastResort, j)
		}
	}
	for _, j := range p.fewestJobs(w, room, append(jobs, lastResort...)) {
		p.regroup(j, j.together, j.spare)
	}
	return len(p.commands) > 0
}

// endingByThemselves returns the running worlds on whose end a waiting one can count.
func (p *pass) endingByThemselves(waiting *world) []*world {
	isStuck := map[uint64]bool{}
	for _, j := range p.jobs.byPosition {
		isStuck[j.lacks.Record.Replica.Generation] = j.isBlocked
	}
	return slices.DeleteFunc(slices.Clone(p.pool.running), func(w *world) bool {
		return p.mayBeService(w, waiting) || isStuck[w.Record.Replica.GetGeneration()]
	})
}

// fewestJobs returns those of some jobs whose room w needs, preferably the first; nil if all of
// them are not enough. It counts on the room of worlds that are leaving already.
func (p *pass) fewestJobs(w *world, room view, jobs []*stuckJob) []*stuckJob {
	if len(jobs) == 0 {
		return nil
	}
	leaving := slices.DeleteFunc(slices.Clone(p.pool.running), func(o *world) bool { return !o.isHeld && o.Record.End == nil })
	suffice := func(jobs []*stuckJob) bool {
		gone := slices.Clone(leaving)
		for _, j := range jobs {
			gone = append(gone, j.placed...)
		}
		return p.fitsWithout(w, room, gone)
	}
	if !suffice(jobs) || suffice(nil) {
		return nil
	}
	for i := len(jobs) - 1; i >= 0; i-- {
		if fewer := slices.Concat(jobs[:i], jobs[i+1:]); suffice(fewer) {
			jobs = fewer
		}
	}
	return jobs
}

// fitsWithout reports whether hosts and team have room for w once some worlds have gone.
func (p *pass) fitsWithout(w *world, room view, gone []*world) bool {
	others := without{p: p, worlds: gone}
	others.set(len(gone))
	defer others.set(0)
	s := victimSearch{q: search{w: w}, team: p.teamOf(w.Record.Team)}
	return s.teamAllows(gone, p.likelyNeed(w)) && p.fitsIn(w, room)
}

// releaseIdleRoles takes the hosts of the worlds that cannot start before the one that j lacks. It
// reports whether there are any. No program ends for that.
func (p *pass) releaseIdleRoles(j *stuckJob) bool {
	waitsInVain := func(w *world) bool { return w.isIdle() && w.Role.Awaits&j.lacks.Role.Self != 0 }
	if len(j.lacks.Places) > 0 || !slices.ContainsFunc(j.placed, waitsInVain) || !j.isSettled() {
		return false
	}
	stays := func(w *world) bool { return len(w.Places) > 0 && !waitsInVain(w) }
	p.regroup(j, slices.DeleteFunc(slices.Clone(j.together), stays), slices.DeleteFunc(slices.Clone(j.spare), stays))
	return true
}

func (p *pass) regroup(j *stuckJob, together, spare []*world) {
	generations := func(worlds []*world) (all []uint64) {
		for _, w := range worlds {
			all = append(all, w.generation)
		}
		slices.Sort(all)
		return all
	}
	m := &musterv1.Postpone{Generation: j.lacks.generation, Attempt: j.lacks.Record.Attempt}
	m.Together, m.Spare = generations(together), generations(spare)
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Postpone{Postpone: m}})
}
