package scheduler

import (
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Two jobs can each have room that a role of the other needs. A stuck job (stuck_job.go) then gives
// way as a world does (deadlock.go), but with all its roles. Its worlds end their attempts, and
// wait again as a gang.
//
// Before a pass visits the queue, classifyStuckJobs finds the jobs that may give way. The missing
// world of a blocked job may take reserved room if the reservation waits for blocked jobs anyway
// (mayOvertake). For a world that still cannot start, breakJobDeadlock does the first of these:
//
//  1. If it is the missing world of a job, the idle roles that wait for it release their hosts.
//  2. If the other worlds of that job are in its way, and other places would help, the job gives
//     way itself.
//  3. If the world is overdue, as few other jobs give way as make it fit. A job that is earlier in
//     the queue only gives way if it is hopeless. A job whose programs expect no restart only gives
//     way in a true deadlock.
//
// A pass does this only if it has decided nothing else, so the jobs are as the pool has them.
//
// Scripts in fsm/testdata: jobs_give_way.txt, jobs_give_way_harm.txt, jobs_overtake.txt.

// stuckJobs is what a pass knows about stuck jobs.
type stuckJobs struct {
	byPosition map[int]*stuckJob // by the position of the missing world in the queue
	// mayGiveWay has the jobs that may end their attempts for others, the last in the queue first.
	mayGiveWay []*stuckJob
	blocked    []fsm.Room // the allocations of the blocked jobs, by the index of the node
}

// classifyStuckJobs fills p.jobs.
func (p *pass) classifyStuckJobs() {
	for _, j := range slices.Backward(p.findStuckJobs()) {
		if p.jobs.byPosition == nil {
			p.jobs.byPosition = map[int]*stuckJob{}
			p.jobs.blocked = make([]fsm.Room, len(p.nodes))
		}
		p.jobs.byPosition[j.position] = j
		if !j.isWorking(p.nowNs) {
			p.classifyBlockedJob(j)
		}
	}
}

// classifyBlockedJob counts the room of a blocked job, and decides whether it may give way.
func (p *pass) classifyBlockedJob(j *stuckJob) {
	j.isBlocked = true
	entry := p.queue[j.position].world // the missing world, or its gang
	own := make([]fsm.Room, len(p.nodes))
	for _, w := range j.placed {
		p.addRoom(own, w, +1)
		p.addRoom(p.jobs.blocked, w, +1)
	}
	j.isHopeless = !p.fitsIn(entry, func(n *node) fsm.Room { return n.size.Minus(own[n.index]) })
	j.fitsAnew = j.isHopeless && p.fitsIn(j.asGang(p.settings), idleView)
	// A later role that never fits beside the earlier ones may still run after them.
	neverFitsBeside := j.isHopeless && !j.fitsAnew
	mustFollow := neverFitsBeside && !j.missing.Role.WasLive && p.fitsIn(entry, idleView)
	if j.isStable() && !mustFollow {
		p.jobs.mayGiveWay = append(p.jobs.mayGiveWay, j)
	}
}

// fitsIn reports whether w fits in a view of all hosts that suit it.
func (p *pass) fitsIn(w *world, room view) bool {
	return p.fits(search{w: w, hosts: p.choiceOf(w).all, room: room})
}

// mayOvertake reports whether the missing world of j, with verdict v, may take reserved room. j may
// be nil. The world may do so only if a reservation would otherwise wait for blocked jobs in turn.
// A reservation with a time does not wait for them, so its promise is kept.
func (p *pass) mayOvertake(j *stuckJob, v *verdict) bool {
	if j == nil || !j.isBlocked {
		return false
	}
	hasTime := func(r *reservation) bool { return r != nil && r.atNs != never }
	isPromised := func(one feasibleHost) bool { return hasTime(one.reservation) }
	if hasTime(v.team.reservation) || slices.ContainsFunc(v.choice.all, isPromised) {
		return false
	}
	isAwaitedInTeam := func(w *world) bool { return v.team.awaitsEndOf(w) || v.team.ownerTeams[w.Record.Owner].awaitsEndOf(w) }
	return slices.ContainsFunc(p.reservations, p.awaitsBlockedJobs) || slices.ContainsFunc(j.placed, isAwaitedInTeam)
}

// awaitsBlockedJobs reports whether a reservation without a time waits for blocked jobs on one of
// its hosts. Those jobs count together, since they may wait for each other.
func (p *pass) awaitsBlockedJobs(r *reservation) bool {
	if r.atNs != never {
		return false
	}
	for n, need := range r.layout.byNode(r.world) {
		blocked := p.jobs.blocked[n.index]
		needsTheirRoom := !n.size.Minus(blocked).Covers(need)
		lacksOnlyTheirRoom := !n.free.Covers(need) && n.free.Plus(blocked).Covers(need)
		if needsTheirRoom || lacksOnlyTheirRoom {
			return true
		}
	}
	return false
}

// breakJobDeadlock lets jobs give way for w, which does not fit. It reports whether any job does.
func (p *pass) breakJobDeadlock(w *world, v *verdict, position int) bool {
	if len(p.commands) > 0 {
		return false
	}
	own := p.jobs.byPosition[position] // nil unless a stuck job misses w
	if own != nil {
		hasReleased := p.releaseIdleRoles(own)
		if hasReleased {
			return true
		}
		if own.fitsAnew && own.isStable() { // its other roles are in the way of w
			p.regroup(own, own.together, own.spare)
			return true
		}
	}
	if len(p.jobs.mayGiveWay) == 0 {
		return false
	}
	if own == nil && (v.noJobGivesWay || !p.isOverdue(w)) {
		return false
	}
	v.noJobGivesWay = true

	room := unreserved(p.freedView, w.endFrom(p.nowNs))
	if p.mayOvertake(own, v) || len(w.Places) > 0 { // no reservation binds w
		room = p.freedView
	}
	for _, j := range p.fewestJobs(w, room, p.jobsToGiveWay(w, own, position)) {
		p.regroup(j, j.together, j.spare)
	}
	return len(p.commands) > 0
}

// releaseIdleRoles takes the hosts of the worlds that cannot start before the missing world of j.
// It reports whether there are any. No program ends for that.
func (p *pass) releaseIdleRoles(j *stuckJob) bool {
	waitsInVain := func(w *world) bool { return w.isIdle() && w.Role.Awaits&j.missing.Role.Self != 0 }
	if len(j.missing.Places) > 0 || !slices.ContainsFunc(j.placed, waitsInVain) || !j.isStable() {
		return false
	}
	stays := func(w *world) bool { return len(w.Places) > 0 && !waitsInVain(w) }
	together := slices.DeleteFunc(slices.Clone(j.together), stays)
	spare := slices.DeleteFunc(slices.Clone(j.spare), stays)
	p.regroup(j, together, spare)
	return true
}

// regroup lets some worlds of j give up their hosts. Those in together then wait as a gang, and the
// spare ones wait until that gang has its hosts.
func (p *pass) regroup(j *stuckJob, together, spare []*world) {
	m := &musterv1.Postpone{
		Generation: j.missing.generation,
		Attempt:    j.missing.Record.Attempt,
		Together:   sortedGenerations(together),
		Spare:      sortedGenerations(spare),
	}
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Postpone{Postpone: m}})
}

// jobsToGiveWay returns the jobs that may give way for w, the preferred ones first. own is the
// stuck job that misses w, or nil. Programs that expect no restart lose their work, so their jobs
// come last, and only if nothing else can help.
func (p *pass) jobsToGiveWay(w *world, own *stuckJob, position int) []*stuckJob {
	hasBlockedJob := own != nil && own.isBlocked
	idlesOwnHosts := len(w.Places) > 0 && !fsm.MakesProgress(w.Record, p.nowNs)
	isBlocked := hasBlockedJob || idlesOwnHosts
	isDeadlock := isBlocked && !p.fitsWithout(w, p.freedView, p.endingByThemselves(w))

	var jobs, lastResort []*stuckJob
	for _, j := range p.jobs.mayGiveWay {
		comesFirst := j.position < position && !j.isHopeless
		if j == own || comesFirst {
			continue
		}
		if j.expectsRestarts() {
			jobs = append(jobs, j)
		} else if isDeadlock {
			lastResort = append(lastResort, j)
		}
	}
	return append(jobs, lastResort...)
}

// endingByThemselves returns the running worlds on whose end a waiting world can count. That
// excludes possible services, and the worlds of blocked jobs.
func (p *pass) endingByThemselves(waiting *world) []*world {
	isBlocked := map[uint64]bool{} // by the generation of the job
	for _, j := range p.jobs.byPosition {
		isBlocked[j.missing.Record.Replica.Generation] = j.isBlocked
	}
	return slices.DeleteFunc(slices.Clone(p.pool.running), func(w *world) bool {
		return p.mayBeService(w, waiting) || isBlocked[w.Record.Replica.GetGeneration()]
	})
}

// fewestJobs returns those of some jobs whose room w needs, and prefers the first ones. It counts
// on the room of worlds that are leaving already. It returns nil if w needs no job, or if all of
// them are not enough.
func (p *pass) fewestJobs(w *world, room view, jobs []*stuckJob) []*stuckJob {
	if len(jobs) == 0 {
		return nil
	}
	stays := func(o *world) bool { return !o.isSuspended && o.Record.End == nil }
	leaving := slices.DeleteFunc(slices.Clone(p.pool.running), stays)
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

// fitsWithout reports whether hosts and team have room for w once some worlds have gone. It ignores
// reservations within the team.
func (p *pass) fitsWithout(w *world, room view, gone []*world) bool {
	others := viewWithout{p: p, worlds: gone}
	others.setGone(len(gone))
	defer others.setGone(0)
	t := p.teamOf(w.Record.Team)
	return t.allowsWhenGone(w, gone, p.likelyNeed(w), 0) && p.fitsIn(w, room)
}
