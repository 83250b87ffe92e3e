package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A stop operation orders the members of some worlds to stop, and waits for them. Its targets are
// the procs that were Alive when it began. A program is stopped through its host, unless it has
// claimed its rank. A world ends with its last target, or at the operation's deadline. Hosts stay
// in the pool.

// The outcomes of targets whose end nobody has confirmed.
const (
	OutcomeHostGone = "its host is gone"
	OutcomeNoAnswer = "did not answer in time"
)

// applyStop stops worlds or the whole system. If a world is stopping already, its deadline may
// become shorter, never longer.
func (s *State) applyStop(q *musterv1.StopRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		timeout := q.GetProcTimeoutNs()
		if timeout < 0 || timeout > maxTimeout {
			return refuseField(musterv1.Reason_REASON_INVALID, "proc_timeout_ns", "%v: must be 0 to %v", nanoseconds(timeout), nanoseconds(maxTimeout))
		}
		if n := len(q.GetWorlds()); n > MaxNamedWorlds {
			return refuseField(musterv1.Reason_REASON_INVALID, "worlds", "%d: at most %d", n, MaxNamedWorlds)
		}
		reason := cmp.Or(q.GetReason(), "asked for")
		answer := &musterv1.StopResponse{}
		if q.GetEverything() {
			answer.Operation = s.stopEverything(timeout, reason)
		} else {
			answer.Operation, answer.Worlds = s.stopWorlds(q.GetWorlds(), q.GetGeneration(), timeout, reason)
		}
		s.settle()
		for _, r := range answer.Worlds {
			if r.Result == musterv1.WorldStop_RESULT_STOPPING && s.worlds[r.World] == nil {
				r.Result = musterv1.WorldStop_RESULT_ENDED
			}
		}
		answer.Number = s.core.Number
		return &musterv1.Outcome{Body: &musterv1.Outcome_Stop{Stop: answer}}
	})
}

// stopWorlds returns the operation, 0 if no world had to be stopped, and a result for each name.
// Worlds of another generation count as ended.
func (s *State) stopWorlds(names []string, generation uint64, timeout int64, reason string) (operation uint64, results []*musterv1.WorldStop) {
	var running []*world
	named := map[*stop]int{} // open targets of the worlds so far
	for i, name := range names {
		r := &musterv1.WorldStop{World: name, Result: musterv1.WorldStop_RESULT_STOPPING}
		results = append(results, r)
		switch w := s.worlds[name]; {
		case w == nil && generation == 0 && s.withdrawTask(name, reason):
			r.Result = musterv1.WorldStop_RESULT_ENDED
		case w == nil && s.latestEnded(name) != nil, w != nil && generation != 0 && w.rec.Generation != generation:
			r.Result = musterv1.WorldStop_RESULT_ALREADY_ENDED
		case w == nil:
			r.Result = musterv1.WorldStop_RESULT_UNKNOWN
		case w.rec.Stop != 0:
			s.endInstead(w, stopped(reason))
			if op := s.stops[w.rec.Stop]; s.entry.rights.covers(op.rec.Team) {
				if !slices.Contains(names[:i], name) {
					named[op] += op.open[w.rec.Generation]
				}
				s.hastenWorld(op, w, s.procTimeout(timeout, w), timeout != 0 && named[op] == op.left)
			}
		case !slices.Contains(running, w):
			running = append(running, w)
		}
	}
	if len(running) > 0 {
		operation = s.beginStop(endAll(running, stopped(reason)), false, timeout, reason)
	}
	for _, r := range results {
		if w := s.worlds[r.World]; w != nil {
			r.Operation = w.rec.Stop
		}
	}
	return operation, results
}

// procTimeout returns how long the members of w, nil for Detached ones, have to stop: the given
// timeout or, for 0, that of the world.
func (s *State) procTimeout(given int64, w *world) int64 {
	switch {
	case given != 0:
		return given
	case w != nil:
		return w.rec.Timeouts.GetProcTimeoutNs()
	}
	return s.core.Settings.GetTimeouts().GetProcTimeoutNs()
}

// ending is what follows when a stop operation has ended the ranks of a world.
type ending struct {
	world      *world
	end        *musterv1.Condition          // how it ends; nil: it does not
	restarting musterv1.RestartPolicy_Ranks // the ranks that start again if it does not end

	allFailed   bool  // ranks that still run have failed, too
	notBeforeNs int64 // when ranks that have not ended may be given up
}

// endAll returns endings of worlds that end in the same way.
func endAll(worlds []*world, end *musterv1.Condition) []ending {
	endings := make([]ending, len(worlds))
	for i, w := range worlds {
		endings[i] = ending{world: w, end: end}
	}
	return endings
}

func stopped(reason string) *musterv1.Condition {
	return &musterv1.Condition{Status: musterv1.Status_STATUS_STOPPED, Reason: clip(reason)}
}

// endInstead lets a world end when its ranks have ended, and not start again. One that fails
// already remains Failed.
func (s *State) endInstead(w *world, end *musterv1.Condition) {
	restarts, partly := w.rec.End == nil, w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if rec.EndAsked = true; restarts {
			rec.End, rec.Restarting, rec.StoppedBy = end, 0, s.entry.caller
		}
	})
	if restarts {
		s.setCondition(w, musterv1.Status_STATUS_STOPPING, end.Reason)
		s.touch(w)
	}
	if op := s.stops[w.rec.Stop]; restarts && partly && !op.rec.Done && s.follows(stopWidensPartialRestart) {
		s.targetRest(op, w)
	}
}

// targetRest adds the ranks that an episode has let go on to its operation. Their time begins now.
func (s *State) targetRest(op *stop, w *world) {
	before := op.left
	for _, slot := range w.members.from(0) {
		p := s.recs.at(slot)
		if _, isTarget := op.index[p.seat()]; !isTarget {
			s.targetWorker(op, w, p)
		}
	}
	deadline := s.core.ClockNs + s.procTimeout(op.rec.ProcTimeoutNs, w) + s.core.Settings.GetStopMarginNs()
	if op.left > before && deadline > op.rec.DeadlineNs {
		s.moveDeadline(op, deadline, op.rec.ProcTimeoutNs)
	}
	s.cutStop(w)
}

// beginStop begins an operation that stops worlds, or everything, and returns its number.
func (s *State) beginStop(endings []ending, everything bool, timeout int64, reason string) uint64 {
	slices.SortFunc(endings, func(a, b ending) int { return cmp.Compare(a.world.rec.World, b.world.rec.World) })
	deadline := s.core.ClockNs
	if everything {
		deadline += s.procTimeout(timeout, nil)
	}
	for _, e := range endings {
		deadline = max(deadline, s.core.ClockNs+s.procTimeout(timeout, e.world), e.notBeforeNs)
		if s.mayRunAgain(e.world, e.end) && s.follows(restartAwaitsOrders) { // see mayStillStart
			deadline = max(deadline, s.leasesEnd(e.world))
		}
	}
	op := newStop()
	rec := &musterv1.StopRecord{
		Operation: s.draw(), Reason: clip(reason), Everything: everything, ProcTimeoutNs: timeout,
		DeadlineNs: deadline + s.core.Settings.GetStopMarginNs(),
	}
	if len(endings) > 0 && !everything && !slices.ContainsFunc(endings, func(e ending) bool { return e.world.rec.Team != endings[0].world.rec.Team }) {
		rec.Team = endings[0].world.rec.Team
	}
	s.stops[rec.Operation] = op
	s.putStop(op, rec)
	for _, e := range endings {
		w := e.world
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) {
			wrec.Stop, wrec.End, wrec.Restarting = rec.Operation, e.end, e.restarting
			if e.end.GetStatus() == musterv1.Status_STATUS_STOPPED {
				wrec.StoppedBy = s.entry.caller
			}
		})
		s.endWait(w)
		status := musterv1.Status_STATUS_STOPPING
		if e.end == nil {
			status = musterv1.Status_STATUS_RESTARTING
		}
		for rank, slot := range w.members.from(0) {
			if e.restarting != musterv1.RestartPolicy_RANKS_FAILED || e.allFailed || s.mustMove(w, rank) { // else it goes on
				s.targetWorker(op, w, s.recs.at(slot))
			}
		}
		s.setCondition(w, status, reason)
		s.touch(w)
	}
	if everything {
		s.core.SystemStop = rec.Operation
		for _, p := range sortedMembers(s.detached) {
			s.scheduleStop(op, s.addTarget(op, nil, p))
		}
	}
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_STOP_BEGUN, Text: fmt.Sprintf("operation %d: %s", rec.Operation, reason)})
	s.timer(Timer{AtNs: rec.DeadlineNs, Kind: TimerStop, ID: rec.Operation})
	for _, e := range endings {
		s.cutStop(e.world)
	}
	return rec.Operation
}

// targetWorker adds a worker that has not ended. The order goes to the worker, or to the host that
// runs it. If the world ends, it also adds a program that was lost with its host, as done: the host
// may still report how it ended.
func (s *State) targetWorker(op *stop, w *world, p *record) {
	switch state := p.assigned(); {
	case state == musterv1.Assignment_STATE_ENDED:
	case hasBegun(p) && !p.isAlive():
		if state != 0 && !p.claimed && isLost(p) && w.rec.End != nil {
			s.stopThroughHost(op, w, s.addTarget(op, w, p))
		}
	case state == 0 || p.claimed:
		s.scheduleStop(op, s.addTarget(op, w, p))
	case state == musterv1.Assignment_STATE_ASSIGNED:
		i := s.addTarget(op, w, p)
		s.cancelRank(w, p, op.rec.Reason)
		if s.mayRunAgain(w, w.rec.End) && s.mayStillStart(w, p) {
			s.stopThroughHost(op, w, i)
		} else {
			s.finishTarget(op, w, i, notStarted)
		}
	default:
		s.stopThroughHost(op, w, s.addTarget(op, w, p))
	}
}

// notStarted is the outcome of a target whose host had not accepted the order to start it.
const notStarted = "was not started"

// mayRunAgain reports whether the ranks of w may run again after a stop with some end. A job can
// replace a world that has ended.
func (s *State) mayRunAgain(w *world, end *musterv1.Condition) bool {
	return end == nil || w.rec.Replica != nil && s.follows(jobsAwaitOrders)
}

// mayStillStart reports whether the order to start a rank may be on its way, or wait in a frozen
// agent whose lease is valid. Then a restart waits until the host has accepted a later order, or is
// lost. Otherwise the rank could run there after its next attempt has run elsewhere.
func (s *State) mayStillStart(w *world, p *record) bool {
	return s.follows(restartAwaitsOrders) && p.order != 0 && s.hostRecord(s.hostOf(w, p.rank)).isAlive()
}

// stopThroughHost orders the host of a target to stop it. Without a host the target counts as done.
func (s *State) stopThroughHost(op *stop, w *world, i int) {
	s.cancelStop(op.targets[i])
	host := s.hostRecord(s.hostOf(w, op.targets[i].Proc.Rank))
	s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.Via = host.ref() })
	if !host.isAlive() {
		s.finishWithoutHost(op, w, i)
		return
	}
	s.scheduleStop(op, i)
}

// finishWithoutHost marks a target done whose host is gone.
func (s *State) finishWithoutHost(op *stop, w *world, i int) {
	s.expectReport(op, i)
	s.finishTarget(op, w, i, OutcomeHostGone)
}

// expectReport notes that the host of a target may still report how its program ended.
func (s *State) expectReport(op *stop, i int) {
	if _, rec := s.lookup(id.SeatOf(op.targets[i].Proc)); op.targets[i].Via != nil {
		s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.Unreported = rec.spawnedBy() })
	}
}

// unreported returns the target of a world's stop for a run of a rank, if its host may still report
// how it ended. Otherwise the operation is nil. w may be nil.
func (s *State) unreported(w *musterv1.WorldRecord, m id.Seat, order uint64) (op *stop, i int) {
	if op = s.stops[w.GetStop()]; op == nil || order == 0 {
		return nil, 0
	}
	i, ok := op.index[m]
	if !ok || op.targets[i].Unreported != order {
		return nil, 0
	}
	return op, i
}

// reportedLate stores how the program of a target ended that was done before.
func (s *State) reportedLate(op *stop, i int, outcome string) {
	s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.Unreported, t.Outcome = 0, clip(outcome) })
}

// cancelRank ends a rank whose host has not accepted the order to start it.
func (s *State) cancelRank(w *world, p *record, reason string) {
	s.cancelSpawn(w, p)
	slot, _ := s.lookup(p.seat())
	rec := p.clone()
	rec.setHealth(musterv1.Health_HEALTH_STOPPED, clip("was not started: "+reason))
	rec.setAssigned(musterv1.Assignment_STATE_ENDED)
	s.replaceMember(w, slot, rec)
}

// scheduleStop orders a target to stop, in place of any earlier order. The order's number is drawn
// now: the addressee ignores numbers below the highest that it has accepted.
func (s *State) scheduleStop(op *stop, i int) {
	s.cancelStop(op.targets[i])
	s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.Order, t.DueNs, t.Accepted = s.draw(), s.core.ClockNs, false })
	s.schedule(pendingStop(op.rec.Operation, op.targets[i]))
}

// cancelStop cancels a target's order, if the addressee has not accepted it.
func (s *State) cancelStop(t *musterv1.StopTarget) {
	if isStopPending(t) {
		addressee, order := pendingStop(t.Operation, t)
		s.cancel(addressee, order.id)
	}
}

// openTarget returns the operation that waits for a member of w, nil for Detached members, and the
// member's place among the targets. The operation is nil if none waits.
func (s *State) openTarget(w *world, p *musterv1.ProcRef) (op *stop, i int) {
	operation := s.core.SystemStop
	if w != nil {
		operation = w.rec.Stop
	}
	if op = s.stops[operation]; op == nil || op.rec.Done {
		return nil, 0
	}
	i, ok := op.index[id.SeatOf(p)]
	if !ok || op.targets[i].Done || op.targets[i].Proc.Incarnation != p.GetIncarnation() {
		return nil, 0
	}
	return op, i
}

// isStopTarget reports whether w is stopping and the stop has rec among its targets.
func (s *State) isStopTarget(w *world, rec *record) bool {
	op := s.stops[w.rec.Stop]
	if op == nil {
		return false
	}
	i, ok := op.index[rec.seat()]
	return ok && op.targets[i].Proc.Incarnation == rec.incarnation
}

// applyStopResult applies a member's report that it has stopped.
func (s *State) applyStopResult(r *musterv1.StopResult) {
	rec := s.joinedAs(r.Proc)
	if rec == nil {
		return
	}
	w := s.worlds[rec.world()]
	if rec.mode() == musterv1.Mode_MODE_DETACHED {
		w = nil
	}
	op, i := s.openTarget(w, r.Proc)
	if op == nil || op.rec.Operation != r.GetOperation() {
		return
	}
	if w == nil {
		s.dropDetached(rec.seat())
	} else if rec.isAlive() {
		slot, _ := s.lookup(rec.seat())
		rec = rec.clone()
		rec.setHealth(musterv1.Health_HEALTH_STOPPED, op.rec.Reason)
		s.replaceMember(w, slot, rec)
	}
	s.updateTarget(op, i, func(t *musterv1.StopTarget) {
		t.ActorsStopped, t.ActorsAborted = r.GetActorsStopped(), r.GetActorsAborted()
	})
	s.finishTarget(op, w, i, "stopped")
}

// targetDone tells the stop that waits for p, if one does, that p is done. w is as for openTarget.
func (s *State) targetDone(w *world, p *musterv1.ProcRef, outcome string) {
	if op, i := s.openTarget(w, p); op != nil {
		s.finishTarget(op, w, i, outcome)
	}
}

// finishTarget marks a target done.
func (s *State) finishTarget(op *stop, w *world, i int, outcome string) {
	s.cancelStop(op.targets[i])
	s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.Done, t.Outcome = true, clip(outcome) })
	op.count(w, -1)
	if w != nil {
		s.touch(w)
	}
}

// hostTargetsDone marks the programs done that would have been stopped through a host that is gone.
// If the host is only silent, the stop goes on waiting for those that the host has accepted to end:
// they outlive their agent, and the next one reports how they ended. It does not wait if another
// host takes the place, or if no agent follows: those of `muster run`, whose worlds have only
// reserved hosts.
func (s *State) hostTargetsDone(h *host, silent bool) {
	for m, w := range s.ranksOn(h) {
		_, rec := s.lookup(m)
		op, i := s.openTarget(w, rec.ref())
		if op == nil || op.targets[i].Via == nil || silent && op.targets[i].Accepted && w.rec.End != nil && !w.rec.Spec.GetReservedOnly() {
			continue
		}
		s.finishWithoutHost(op, w, i)
	}
}

// stopTimedOut gives up the targets that have not answered by the operation's deadline.
func (s *State) stopTimedOut(op *stop) {
	for i, t := range op.targets {
		if !t.Done {
			s.cancelStop(t)
			s.expectReport(op, i)
			s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.Done, t.Outcome = true, OutcomeNoAnswer })
		}
	}
	clear(op.open)
	op.left = 0
	for _, w := range s.worldsFrom("") {
		if w.rec.Stop == op.rec.Operation {
			s.touch(w)
		}
	}
}
