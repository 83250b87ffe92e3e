package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// A rehearsal is a private state in which the real rules run ahead of time, for a forecast. It is
// loaded from an outline (store_outline.go), and shares only unchanging records with the cluster.
//
// Its user takes the part of the leader: it moves the clock, and applies plans and timers. The
// rehearsal takes the part of the hosts, and they are perfect:
//
//   - They start the ranks of a world as soon as the rules allow that, and need no image or port.
//   - Running ranks end when the user says so, also in a stop. So a world that is being stopped
//     keeps its hosts until then, or until the rules give it up.
//   - They never fail, and never report a step or a save. Lost hosts do not return.
//
// An outline has no members, so the rehearsal makes up those of the worlds with a program. Other
// worlds get none. They only use reserved hosts, and so delay no other world.
//
// The user is system/internal/forecast, whose tests compare rehearsals with real clusters.

// Rehearsal is a private state that runs ahead of the cluster. It is not safe for concurrent use.
type Rehearsal struct {
	// State may be read, but only Play may change it.
	State *State
	// Submitted is the outcome of the outline's submission; nil if there is none.
	Submitted *musterv1.Outcome
}

// Rehearse begins a rehearsal at a time of the cluster clock. It does not need the state's lock.
func (o *Outline) Rehearse(nowNs int64) (*Rehearsal, error) {
	l, err := o.load()
	if err != nil {
		return nil, err
	}
	s := l.s
	r := &Rehearsal{State: s}
	s.draw() // Each new world has a greater number than the outline.

	// To forget ended jobs would only cost time.
	s.core.Settings.EndedWorlds = math.MaxUint32
	s.core.Settings.RetentionNs = 10 * year

	byGeneration := func(a, b outlinedWorld) int { return cmp.Compare(a.rec.Generation, b.rec.Generation) }
	for _, w := range slices.SortedFunc(slices.Values(o.worlds), byGeneration) {
		r.makeUpRanks(w, o.stopping[w.rec.Generation])
	}
	l.deriveIndexes()
	if l.checkErr != nil {
		return nil, l.checkErr
	}
	for _, w := range s.worldsFrom("") {
		if w.rec.Spec.GetExec() == nil {
			continue
		}
		if o.stopping[w.rec.Generation] {
			r.makeUpTargets(w)
		}
		s.touch(w)
		s.worldChanged(w)
	}
	s.entry.wallMs = s.core.WallMs
	r.obey()
	if _, err := r.Play(nowNs, nil); err != nil {
		return nil, err
	}
	if o.submission != nil {
		r.Submitted = r.submit(o)
	}
	return r, nil
}

// makeUpRanks gives a loaded world the members that it has in the cluster, as far as they matter.
func (r *Rehearsal) makeUpRanks(outlined outlinedWorld, isStopping bool) {
	s := r.State
	w := s.byGeneration[outlined.rec.Generation]
	if w.rec.Spec.GetExec() == nil {
		return
	}
	runs := isStopping || (outlined.runs && w.rec.Stop == 0)
	for place := range PlacesOf(w.rec) {
		// A place of a running world needs no host if its ranks have completed or joined by themselves.
		_, isVacant := slices.BinarySearch(outlined.vacant, place)
		if _, hasHost := w.places.Get(place); hasHost || (runs && !isVacant) {
			s.assignRanks(w, place)
		}
	}
	if runs {
		r.startRanks(w)
	}
}

// makeUpTargets lets the stop of a loaded world wait for all its ranks.
func (r *Rehearsal) makeUpTargets(w *world) {
	s := r.State
	for _, slot := range w.members.from(0) {
		s.addTarget(s.stops[w.rec.Stop], w, s.recs.at(slot))
	}
}

// submit applies the submission of an outline, with the rights that its caller has in the cluster.
func (r *Rehearsal) submit(o *Outline) (out *musterv1.Outcome) {
	if o.refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: o.refusal}}
	}
	s := r.State
	s.entry.rights = o.rights
	var asked, name string
	if q := o.submission.GetSubmitJob(); q != nil {
		asked, name = q.GetSpec().GetJob(), s.nameJob(o.rights, q).name
		out = s.applySubmitJob(q)
	} else {
		q := o.submission.GetUpsertWorld()
		asked, name = q.GetSpec().GetWorld(), s.nameWorld(o.rights, q).name
		out = s.applyUpsertWorld(q)
	}
	if refusal := out.GetRefusal(); refusal != nil && name != asked { // The caller has never seen that name.
		refusal.Message = withoutJobName(refusal.Message, name)
	}
	r.obey()
	return out
}

// Play moves the clock, ends all ranks of some worlds, and applies commands of the leader. Those
// ranks complete, unless they are being stopped. The effects include those of the starts and stops
// that follow. After an error, the rehearsal must not be used again.
func (r *Rehearsal) Play(atNs int64, completed []uint64, commands ...*musterv1.Command) (Effects, error) {
	s := r.State
	e := &musterv1.Entry{
		Epoch:    s.core.Epoch,
		StampNs:  atNs,
		WallMs:   s.core.WallMs + max(atNs/millisecond-s.core.ClockNs/millisecond, 0),
		Commands: commands,
	}
	s.entry = entryContext{wallMs: e.WallMs} // The digester stays idle.
	s.advanceClusterClock(e)
	for _, generation := range completed {
		switch w := s.byGeneration[generation]; {
		case w == nil:
		case w.rec.Stop != 0:
			r.stopRanks(w)
		default:
			r.completeRanks(w)
		}
	}
	s.settle()
	s.applyCommands(e)
	r.obey()
	if len(s.entry.broken) > 0 {
		return Effects{}, fmt.Errorf("a rule broke: %s", strings.Join(s.entry.broken, "; "))
	}
	return s.entry.effects, nil
}

// obey settles the touched worlds, and starts and stops ranks until nothing more follows.
func (r *Rehearsal) obey() {
	s := r.State
	for {
		s.settle()
		for _, generation := range s.entry.effects.Pool.Worlds {
			r.obeyFor(s.byGeneration[generation])
		}
		if len(s.entry.touched) == 0 {
			break
		}
	}
	s.emitGathered()
}

// obeyFor starts or stops the ranks of w, if that is due. w may be nil.
func (r *Rehearsal) obeyFor(w *world) {
	switch {
	case w == nil:
	case w.rec.Stop != 0:
		if w.alive.all == 0 { // No program needs a grace.
			r.stopRanks(w)
		}
	case w.mayOrderSpawns() && w.places.Len() > 0 && len(w.vacant) == 0 && !w.isLive():
		r.startRanks(w)
	}
}

// startRanks lets each rank of w run that waits for its start.
func (r *Rehearsal) startRanks(w *world) {
	s := r.State
	for rank, slot := range w.members.from(0) {
		present := s.recs.at(slot)
		if present.assigned() != musterv1.Assignment_STATE_ASSIGNED {
			continue
		}
		s.cancelSpawn(w, present)
		rec := present.clone()
		rec.order = s.draw()
		rec.health = musterv1.Health_HEALTH_ALIVE
		rec.setAssigned(musterv1.Assignment_STATE_STARTED)
		if h := s.hostOf(w, rank); h != nil {
			rec.machineName = s.hostRecord(h).machineName
		}
		s.replaceMember(w, slot, rec)
	}
}

// stopRanks ends each rank for which the stop of w waits.
func (r *Rehearsal) stopRanks(w *world) {
	s := r.State
	if s.stops[w.rec.Stop].open[w.rec.Generation] == 0 {
		return
	}
	for _, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		if op, i := s.openTarget(w, rec.ref()); op != nil {
			s.cancelRank(w, rec, op.rec.Reason)
			s.finishTarget(op, w, i, "stopped")
		}
	}
}

// completeRanks lets each running rank of w complete.
func (r *Rehearsal) completeRanks(w *world) {
	s := r.State
	success := &musterv1.Exit{}
	for _, slot := range w.members.from(0) {
		if present := s.recs.at(slot); present.isRunning() {
			rec := present.clone()
			rec.health = musterv1.Health_HEALTH_COMPLETED
			rec.setExit(success)
			s.replaceMember(w, slot, rec)
		}
	}
}

// Waiting yields the generations of all that is not held and has yet to get hosts: worlds, and jobs
// with tasks or replicas that have no world. The second value is the generation of its job, or its
// own.
func (r *Rehearsal) Waiting() iter.Seq2[uint64, uint64] {
	s := r.State
	lacksWorlds := func(role *role) bool { return role.tally.all()+uint32(role.worlds.Len()) < role.size }
	return func(yield func(generation, job uint64) bool) {
		for _, j := range s.jobs.byName.Scan {
			waits := !j.isEnding() && j.rec.Deferral.GetHold() == nil && slices.ContainsFunc(j.roles, lacksWorlds)
			if waits && !yield(j.rec.Generation, j.rec.Generation) {
				return
			}
		}
		for w := range s.pool.waiting.Scan {
			waits := w.rec.Deferral.GetHold() == nil && w.rec.Spec.GetExec() != nil
			if waits && !yield(w.rec.Generation, cmp.Or(w.rec.Replica.GetGeneration(), w.rec.Generation)) {
				return
			}
		}
	}
}

// HasEnded reports whether the world of a generation has ended, or the job starts no more worlds.
func (r *Rehearsal) HasEnded(generation uint64) bool {
	if j := r.State.jobs.byGeneration[generation]; j != nil {
		return j.isEnding()
	}
	return r.State.byGeneration[generation] == nil
}

// Summary returns the summary of the job or the plain world of a generation; nil if there is none.
func (r *Rehearsal) Summary(generation uint64) *musterv1.JobSummary {
	return r.State.findByGeneration(AllRights(), generation).GetJob()
}

// Dates returns a time of the cluster clock for each begin time and each end of an allowance. Those
// have no timers. Any command at that time makes the rules act, but only on a bounded number.
func (r *Rehearsal) Dates() (atNs []int64) {
	s := r.State
	add := func(unixMs int64) {
		if unixMs != 0 {
			aheadMs := min(unixMs-s.core.WallMs, year/millisecond)
			atNs = append(atNs, max((s.core.ClockNs/millisecond+aheadMs)*millisecond, s.core.ClockNs))
		}
	}
	for _, w := range s.worldsFrom("") {
		add(w.rec.Deferral.GetBeginUnixMs())
	}
	for _, j := range s.jobs.byName.Scan {
		add(j.rec.Deferral.GetBeginUnixMs())
	}
	for _, team := range s.teams.Scan {
		for _, allowance := range team.Limits.GetAllowances() {
			add(allowance.UntilUnixMs)
		}
	}
	return atNs
}
