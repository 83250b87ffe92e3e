package scheduler

import (
	"cmp"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A world that has lost a host or a GPU only waits for hosts once its other ranks have ended. A job
// of roles even frees its hosts and its quota world by world, before it creates new worlds. Later
// jobs would take the room meanwhile.
//
// So the queue has a stand-in for the next attempt. It has the turn of a replacement
// (replacement.go). At that turn the pass counts its room as taken, without a command. A Result
// does not list it. move.go uses the same stand-ins for worlds that have yet to stop.
//
// A world with a restart policy keeps a lost host for as long as its stand-in gets no room, since
// the host may return. The pass ends that wait.
//
// Test: TestReplacement_IsKeptWhileRanksEnd. Script in fsm/testdata: jobs_replacement.txt.

// standIn is what distinguishes a stand-in from a waiting world.
type standIn struct {
	// gone has the running worlds whose room returns first, with only the places that they give up.
	gone  []*world
	isJob bool
	// awaitsRoom means that the world only stops once the stand-in gets room.
	awaitsRoom bool
}

// longestStandIn is how long room is kept after the loss. A long grace must not let that room idle.
const longestStandIn = 5 * time.Minute

// awaitsRoom reports whether w keeps a lost host until the pass finds room for its next attempt.
func (w *world) awaitsRoom() bool { return w.Record.Stop == 0 && w.Record.AwaitsRoom }

// ifLeaving returns w if it has hosts, and wants to move, or stops for a loss of room or for its
// job; else nil. w may be nil.
func (w *world) ifLeaving() *world {
	if w.ifPlaced() == nil {
		return nil
	}
	rec := w.Record
	stopsForLoss := rec.Stop != 0 && fsm.LosesRoom(rec.FirstCause) && !w.stopsForRequeue()
	if stopsForLoss || rec.Dismissed || w.wantsToMove() || w.awaitsRoom() {
		return w
	}
	return nil
}

// leavesAs reports whether two versions of a world, which may be nil, have the same stand-in. If
// they do not, the change is a reason to plan again.
func (w *world) leavesAs(o *world) bool {
	w, o = w.ifLeaving(), o.ifLeaving()
	if w == nil || o == nil {
		return w == o
	}
	a, b := w.Record, o.Record
	return a.Stop == b.Stop && a.Dismissed == b.Dismissed && a.Move.GetRoom() == b.Move.GetRoom() &&
		a.AwaitsRoom == b.AwaitsRoom && fsm.MayAskForHosts(a) == fsm.MayAskForHosts(b)
}

// leavesWithJob reports whether only a restart of its job can start the leaving world w again.
func (w *world) leavesWithJob() bool { return w.Record.End != nil || w.Record.Spec.Restart == nil }

// readNextRoles replaces p.nextRoles.
func (p *Pool) readNextRoles(s *fsm.State) {
	p.nextRoles = nil
	for _, w := range p.leaving {
		if !w.leavesWithJob() || p.nextRoles[w.jobOf()] != nil {
			continue
		}
		if p.nextRoles == nil {
			p.nextRoles = map[uint64][]fsm.FutureRole{}
		}
		p.nextRoles[w.jobOf()] = s.RolesAfterLoss(w.generation)
	}
}

// addStandIns adds a stand-in to the entries for each world and job that stops for a loss of room.
// It adds no more than a pass could place.
func (p *pass) addStandIns() {
	var added []*world
	hasStandIn := map[uint64]bool{} // by jobOf, for the jobs that restart as a whole
	for _, w := range p.pool.leaving {
		rec := w.Record
		sinceNs := cmp.Or(rec.FirstCause.GetAtNs(), rec.Condition.GetSinceNs())
		isRecent := p.nowNs-sinceNs < int64(longestStandIn)
		if (rec.Stop == 0 && !w.awaitsRoom()) || !isRecent || hasStandIn[w.jobOf()] || len(added) == maxPlaced {
			continue
		}
		if next := p.standInFor(w); next != nil {
			next.standIn.awaitsRoom = w.awaitsRoom()
			hasStandIn[w.jobOf()] = next.standIn.isJob
			added = append(added, next)
		}
	}
	if len(added) > 0 {
		p.entries = slices.Clone(p.entries) // the list may be that of the pool
	}
	for _, next := range added {
		p.entries = replace(p.entries, nil, next, compareWaiting)
	}
}

// standInFor returns the stand-in for the next attempt of a leaving world, or of its job. It
// returns nil if there is no such attempt, or if it needs no other room.
func (p *pass) standInFor(w *world) (next *world) {
	switch {
	case w.Record.Preemption != nil: // it gives up all its hosts, and is no replacement
		return nil
	case !fsm.MayAskForHosts(w.Record): // it takes no other hosts, and does not join the queue
		return nil
	case w.leavesWithJob():
		next = p.standInForJob(w.jobOf())
	default:
		next = p.standInForWorld(w)
	}
	if next != nil {
		next.account = w.account
		next.replaces = true
		next.isPaused = false
		next.attemptSinceNs, next.agesSinceNs = p.nowNs, p.nowNs
	}
	return next
}

func (p *pass) standInForJob(job uint64) *world {
	var members []*world
	for _, role := range p.pool.nextRoles[job] {
		replica := newUnplaced(role.Record, nil, p.settings)
		for range role.Replicas {
			members = append(members, new(*replica))
		}
	}
	if len(members) == 0 {
		return nil
	}
	if p.placedJobs == nil {
		p.placedJobs = p.pool.placedJobs()
	}
	next := standFor(members)
	isVictim := func(v *world) bool { return v.Record.Preemption != nil } // its room is for its preemptor
	next.standIn = &standIn{gone: slices.DeleteFunc(slices.Clone(p.placedJobs[job]), isVictim), isJob: true}
	return next
}

func (p *pass) standInForWorld(w *world) *world {
	demand := fsm.DemandOf(w.Record)
	from := fsm.PoolWorld{Record: w.Record, Reserved: w.Reserved}
	stays := map[uint32]bool{}
	gone := *w
	gone.Places, gone.Held = nil, fsm.Room{}
	for _, place := range w.Places {
		n := p.nodeOf(place.Host)
		if n == nil {
			return nil
		}
		first, end := fsm.RanksOf(w.Record, place.Place)
		room := demand.EachOn(n.Record.Spec).Times(int(end - first))
		if p.isOpenTo(w, n) && place.Room.Covers(room) {
			from.Places = append(from.Places, place)
			stays[place.Place] = true
			continue
		}
		if w.isWhole {
			room = w.allocationOn(n, int(end-first))
		}
		gone.Places = append(gone.Places, place)
		gone.Held = gone.Held.Plus(room)
	}
	for place := range fsm.PlacesOf(w.Record) { // also those of a host that has left
		if !stays[place] {
			from.Vacant = append(from.Vacant, place)
		}
	}
	if len(from.Vacant) == 0 {
		return nil
	}
	if w.Record.Spec.Restart.GetRanks() == musterv1.RestartPolicy_RANKS_FAILED {
		next := newWorld(from, p.settings)
		next.standIn = &standIn{gone: []*world{&gone}}
		return next
	}
	next := newUnplaced(w.Record, w.Reserved, p.settings)
	next.standIn = &standIn{gone: []*world{w}}
	return next
}

// newUnplaced returns a world with a record as it would wait without any host.
func newUnplaced(rec *musterv1.WorldRecord, reserved []uint32, settings *musterv1.Settings) *world {
	from := fsm.PoolWorld{Record: rec, Reserved: reserved, Anew: true}
	for place := range max(fsm.PlacesOf(rec), 1) { // a role may leave its places open
		from.Vacant = append(from.Vacant, place)
	}
	return newWorld(from, settings)
}

// heldWithout returns the allocation of a team once the worlds before the stand-in have gone.
func (s *standIn) heldWithout(t *team) fsm.Holding {
	held := t.held
	for _, v := range s.gone {
		held = held.With(v.Record, v.Held.Times(-1))
	}
	return held
}

// keepForStandIn keeps room for a stand-in at its turn. A job that does not fit gets a reservation,
// since its worlds do not keep their hosts until all have ended.
func (p *pass) keepForStandIn(w *world) *reason {
	l := p.layoutOfStandIn(w)
	if l != nil {
		p.takeForStandIn(w, l)
	}
	if w.standIn.awaitsRoom && (l != nil || p.hasCandidatesFor(w)) {
		p.endWaitForRoom(w)
	}
	if !w.standIn.isJob {
		return started
	}
	if l == nil {
		p.reserve(w, &verdict{choice: p.choiceOf(w), team: p.teamOf(w.team)}, &reason{kind: lacksRoom})
		return started
	}
	for _, v := range w.standIn.gone { // their room goes to the job, so no later world may count on it
		if len(v.Places) > 0 {
			stays := *v
			stays.endNs = never
			p.running = replace(p.running, v, &stays, compareEnds)
		}
	}
	return started
}

// hasCandidatesFor reports whether a stand-in could preempt any world. Only a world in the queue
// finds out whether that would be enough.
func (p *pass) hasCandidatesFor(w *world) bool {
	if w.onlyReserved {
		return false
	}
	if p.candidates == nil {
		p.candidates = p.findCandidates()
	}
	e := p.eligibleFor(p.newVictimSearch(w, p.teamOf(w.team), false).preemptor)
	return slices.ContainsFunc(e.worlds, func(v *world) bool { return v.generation != w.generation })
}

// endWaitForRoom lets a world that awaitsRoom restart.
func (p *pass) endWaitForRoom(w *world) {
	m := &musterv1.Grow{Generation: w.generation, Attempt: w.Record.Attempt, HasRoomToMove: new(true)}
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Grow{Grow: m}})
}

// endWaitsForRoomLast moves the commands of endWaitForRoom behind all others. Such a world may also
// lack a host, and the state would refuse the decision about that once the attempt has ended.
func (p *pass) endWaitsForRoomLast() {
	rank := func(c *musterv1.Command) int {
		if c.GetGrow().GetHasRoomToMove() {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(p.commands, func(a, b *musterv1.Command) int { return rank(a) - rank(b) })
}

// layoutOfStandIn returns the layout that a stand-in would get in the room that is not reserved. It
// returns nil if the hosts or the team have too little.
func (p *pass) layoutOfStandIn(w *world) *layout {
	t := p.teamOf(w.team)
	held := w.standIn.heldWithout(t)
	if w.exceeds(t.limits, held, w.need()) != (fsm.Limit{}) {
		return nil
	}
	gone := viewWithout{p: p, worlds: w.standIn.gone}
	gone.setGone(len(gone.worlds))
	defer gone.setGone(0)
	// The slack prefers the hosts of the attempt before, so that little other room is kept.
	q := search{w: w, hosts: p.hostsForStandIn(w), room: unreserved(p.freedView, w.endFrom(p.nowNs)), slack: freeRanks}
	p.visited += len(q.hosts)
	if !p.fits(q) {
		return nil
	}
	l := p.fit(q, w.request())
	if l == nil || w.exceeds(t.limits, held, l.total(w)) != (fsm.Limit{}) {
		return nil
	}
	return l
}

// hostsForStandIn returns the hosts that have room at present, or once the stand-in's turn comes.
func (p *pass) hostsForStandIn(w *world) []feasibleHost {
	c := p.choiceOf(w)
	compareIndex := func(h feasibleHost, index int) int { return h.index - index }
	hosts := slices.Clone(c.withRoom(w))
	for _, v := range w.standIn.gone {
		for _, place := range v.Places {
			n := p.nodeOf(place.Host)
			if n == nil {
				continue
			}
			if i, suits := slices.BinarySearchFunc(c.all, n.index, compareIndex); suits {
				hosts = append(hosts, c.all[i])
			}
		}
	}
	slices.SortFunc(hosts, func(a, b feasibleHost) int { return a.index - b.index })
	return slices.Compact(hosts)
}

// takeForStandIn takes the room of a layout from the hosts and the team, as far as the worlds
// before the stand-in do not have it already.
func (p *pass) takeForStandIn(w *world, l *layout) {
	onHosts, inTeam := l.byNode(w), l.total(w)
	for _, v := range w.standIn.gone {
		inTeam = inTeam.Minus(v.Held)
		for _, place := range v.Places {
			if n := p.nodeOf(place.Host); n != nil {
				onHosts[n] = onHosts[n].Minus(place.Room)
			}
		}
	}
	for n, room := range onHosts {
		room = room.Max(fsm.Room{})
		n.free = n.free.Minus(room)
		if n.reservation != nil && !n.reservation.outlasts(w.endFrom(p.nowNs)) {
			n.spare = n.spare.Minus(room)
		}
	}
	p.teamOf(w.team).allocate(w, inTeam.Max(fsm.Room{}), never)
}
