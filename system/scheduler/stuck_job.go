package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// stuckJob holds hosts, while a world that it needs has waited for reserve-after.
type stuckJob struct {
	lacks    *world // the first such world in the queue
	position int
	placed   []*world // those with hosts
	// together must run at the same time as lacks, which is among them. The others are spare.
	together, spare []*world

	// isBlocked is true unless it works meanwhile. A blocked job is hopeless if lacks would not fit
	// beside its other worlds in an idle pool. It fits anew if other places for those would help.
	isBlocked, isHopeless, fitsAnew bool
}

// findStuckJobs returns the stuck jobs in the order of the queue.
func (p *pass) findStuckJobs() (stuck []*stuckJob) {
	var jobs map[uint64][]*world
	needed := map[uint64]map[*world]bool{}
	for position, entry := range p.queue {
		if entry.world.gang == nil && entry.world.Role.Self == 0 {
			continue
		}
		for _, w := range entry.world.members() {
			if w.Role.Self == 0 || w.isHeld || w.hasClaim || !p.isOverdue(w) {
				continue
			}
			if jobs == nil {
				jobs = p.pool.placedJobs()
			}
			id := w.Record.Replica.Generation
			if jobs[id] != nil && needed[id] == nil {
				needed[id] = neededOf(jobs[id])
			}
			if needed[id][w] {
				stuck = append(stuck, newStuckJob(w, position, jobs[id], needed[id]))
				clear(needed[id]) // each job once
			}
		}
	}
	return stuck
}

func newStuckJob(lacks *world, position int, worlds []*world, needed map[*world]bool) *stuckJob {
	j := &stuckJob{lacks: lacks, position: position}
	for _, w := range worlds {
		if len(w.Places) > 0 {
			j.placed = append(j.placed, w)
		}
		if needed[w] && j.isPartner(w) {
			j.together = append(j.together, w)
		} else {
			j.spare = append(j.spare, w)
		}
	}
	return j
}

// isPartner reports whether w may never end without the world that j lacks. Any running role may
// depend on a server that it has had.
func (j *stuckJob) isPartner(w *world) bool {
	lacks := j.lacks.Role
	return lacks.Partners&w.Role.Self != 0 || lacks.WasLive && len(w.Places) > 0 && w.Role.Partners&lacks.Self != 0
}

// members returns the worlds for which w stands.
func (w *world) members() []*world {
	if w.gang != nil {
		return w.gang.members
	}
	return []*world{w}
}

// placedJobs returns the worlds of each job of roles that has hosts, by the job's generation.
func (p *Pool) placedJobs() map[uint64][]*world {
	jobs := map[uint64][]*world{}
	for _, w := range p.running {
		if w.Role.Self != 0 {
			jobs[w.Record.Replica.Generation] = append(jobs[w.Record.Replica.Generation], w)
		}
	}
	for _, w := range p.waiting {
		if w.Role.Self != 0 && len(w.Places) == 0 && jobs[w.Record.Replica.Generation] != nil {
			jobs[w.Record.Replica.Generation] = append(jobs[w.Record.Replica.Generation], w)
		}
	}
	return jobs
}

// neededOf returns the worlds without which a job cannot go on. A role that was live can do without
// replicas that were added later, and those beyond min-replicas. But its first replica has the
// address that other roles wait for.
func neededOf(worlds []*world) map[*world]bool {
	roles, awaited, needed := map[uint64][]*world{}, uint64(0), map[*world]bool{}
	for _, w := range worlds {
		roles[w.Role.Self], awaited = append(roles[w.Role.Self], w), awaited|w.Role.Awaits
	}
	for role, replicas := range roles {
		slices.SortFunc(replicas, func(a, b *world) int { return cmp.Compare(a.Record.Replica.Number, b.Record.Replica.Number) })
		first, left := replicas[0], int(replicas[0].Role.Needed)
		if awaited&role != 0 {
			needed[first], replicas, left = true, replicas[1:], left-1
		}
		slices.SortStableFunc(replicas, func(a, b *world) int { return len(a.Vacant) - len(b.Vacant) })
		for i, w := range replicas {
			isAdded := w.Role.WasLive && w.Record.Replica.Number >= first.Record.Replica.Replicas
			needed[w] = i < left && !isAdded
		}
	}
	return needed
}

// isSettled reports whether no world of j is about to lose or to get hosts anyway.
func (j *stuckJob) isSettled() bool {
	return !slices.ContainsFunc(slices.Concat(j.together, j.spare), func(w *world) bool {
		return w.Record.Stop != 0 || w.Record.Preemption != nil || w.hasClaim
	})
}

// works reports whether j makes progress, or runs a role that can end without the one that waits.
func (j *stuckJob) works(nowNs int64) bool {
	return slices.ContainsFunc(j.placed, func(w *world) bool { return !j.isPartner(w) || fsm.MakesProgress(w.Record, nowNs) })
}

// expectsRestarts reports whether all running programs of j were submitted to be started again.
func (j *stuckJob) expectsRestarts() bool {
	return !slices.ContainsFunc(j.placed, func(w *world) bool { return !w.Role.Restarts && !w.isPreemptible && !w.isIdle() })
}

// isIdle reports whether w runs nothing until other roles are live.
func (w *world) isIdle() bool { return w.Record.AwaitsRoles && w.Record.RunningSinceNs == 0 }

// asGang returns the entry that j would have in the queue after it has given way.
func (j *stuckJob) asGang(settings *musterv1.Settings) *world {
	var members []*world
	for _, w := range j.together {
		from := fsm.PoolWorld{Record: w.Record, Reserved: w.Reserved, Anew: true}
		for place := range fsm.PlacesOf(w.Record) {
			from.Vacant = append(from.Vacant, place)
		}
		members = append(members, newWorld(from, settings))
	}
	return standFor(members)
}
