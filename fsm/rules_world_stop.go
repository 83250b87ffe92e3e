package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A stop operation orders the members of some worlds to stop, and waits for them. Those members are
// its targets. A request begins an operation, and so does each rule that ends ranks: a failure, a
// drain, a preemption, a time limit. Hosts stay in the pool.
//
// A world has at most one operation (WorldRecord.stop), but an operation may have several worlds.
// When the last target of a world is done, settleWorld ends the world with WorldRecord.end. A world
// without that field gets its next attempt instead. The operation is done with its last target.
//
// targetWorker decides how a member is stopped. The first row that applies decides:
//
//	the member                            what the operation does
//	its program has ended                 nothing
//	it may run unheard on a living host   sends the order to the host; see mayRunUnheard
//	it has begun, and is not Alive        nothing, unless it was lost with its host and the world
//	                                      ends: then its host is to stop it (see below)
//	no host runs it, or it has joined     sends the order to the member
//	its host has not accepted its start   cancels the start; see cancelUnstartedTarget
//	its host runs it                      sends the order to the host
//
// In the third row the program may have outlived its agent. If the host is still lost, it gets no
// order, and the target is done at once. The target only serves to store a late report of the end.
//
// A target is open until one of these events makes it done:
//
//	the member answers its order                applyStopResult
//	the member exits, leaves or expires         targetDone; but see programLeft and targetLost
//	its start was cancelled, and its host       markStopAccepted
//	accepts the order to stop
//	the host that must stop it is gone          stopThroughHost, hostTargetsDone
//	the deadline of its world passes            stopTimedOut, giveUpTargets
//	its world has kept its hosts for too long   endOverstay
//
// In the last three cases the end is not confirmed, so the host may still report it later. The
// fourth has an exception: if a host has accepted the order and is then lost, the target stays open
// for its next agent. A world that restarts, or has only reserved hosts, does not wait for that.
//
// The first deadline of a world is the present time plus the timeout of that world plus the setting
// stop-margin (firstStopDeadline). After a failure, or if the ranks may run again, the operation
// also waits for the present leases of its hosts, plus that margin. So a silent host is lost first.
//
// A partial restart has only some ranks as targets (mustEndInPartialRestart). A request for a world
// that has an operation begins no second one. It cancels a restart, adds the spared ranks, and may
// shorten the time to stop (rules_world_stop_deadline.go). A world that was failing still ends as
// Failed.
//
// For example, a world on the hosts a and b is stopped with a timeout of 30 s and a margin of 5 s.
// Only a accepts the order, and both are lost at 12 s. The targets on b are done then. Those on a
// stay open until its next agent reports them, or until 35 s.
//
// Scripts in testdata: stop.txt, stop_everything.txt, stop_during_move.txt, hosts_stop.txt,
// hosts_stop_dead_agent.txt, hosts_stop_silent.txt, hosts_stop_unconfirmed.txt and
// hosts_stop_hung_member.txt.

// applyStop stops worlds or the whole system. If a world is stopping already, the request can only
// shorten its timeout.
func (s *State) applyStop(q *musterv1.StopRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		timeout := q.GetProcTimeoutNs()
		if timeout < 0 || timeout > maxTimeout {
			return refuseField(musterv1.Reason_REASON_INVALID, "proc_timeout_ns",
				"%v: must be 0 to %v", nanoseconds(timeout), nanoseconds(maxTimeout))
		}
		if n := len(q.GetWorlds()); n > MaxNamedWorlds {
			return refuseField(musterv1.Reason_REASON_INVALID, "worlds", "%d: at most %d", n, MaxNamedWorlds)
		}
		generations := q.GetGenerations()
		if len(generations) == 0 {
			generations = slices.Repeat([]uint64{q.GetGeneration()}, len(q.GetWorlds()))
		}
		if len(generations) != len(q.GetWorlds()) {
			return refuseField(musterv1.Reason_REASON_INVALID, "generations", "%d: give one for each world", len(generations))
		}
		reason := cmp.Or(q.GetReason(), "asked for")
		answer := &musterv1.StopResponse{}
		if q.GetEverything() {
			answer.Operation = s.stopEverything(timeout, reason)
		} else {
			answer.Operation, answer.Worlds = s.stopWorlds(q.GetWorlds(), generations, timeout, reason)
		}
		s.settle() // ends the worlds that have no open target
		for _, r := range answer.Worlds {
			if r.Result == musterv1.WorldStop_RESULT_STOPPING && s.worlds[r.World] == nil {
				r.Result = musterv1.WorldStop_RESULT_ENDED
			}
		}
		answer.Number = s.core.Number
		return &musterv1.Outcome{Body: &musterv1.Outcome_Stop{Stop: answer}}
	})
}

// stopWorlds stops the worlds with some names, and returns a result for each name. The worlds that
// have no operation share a new one. It returns the number of that operation, or 0 if it needs
// none. Each name has a generation. Unless that is 0, a world of another one counts as ended.
func (s *State) stopWorlds(
	names []string, generations []uint64, timeout int64, reason string,
) (operation uint64, results []*musterv1.WorldStop) {
	var running []*world
	// For each existing operation, namedTargets counts the open targets of the worlds named so far.
	namedTargets := map[*stop]int{}
	for i, name := range names {
		generation := generations[i]
		r := &musterv1.WorldStop{World: name, Result: musterv1.WorldStop_RESULT_STOPPING}
		results = append(results, r)
		switch w := s.worlds[name]; {
		case w == nil:
			r.Result = s.stopAbsentWorld(name, generation, reason)
		case generation != 0 && w.rec.Generation != generation:
			r.Result = musterv1.WorldStop_RESULT_ALREADY_ENDED
		case w.rec.Stop != 0:
			s.endInsteadOfRestart(w, stoppedCondition(reason))
			op := s.stops[w.rec.Stop]
			if !s.mayShortenStop(op) {
				continue
			}
			if !slices.Contains(names[:i], name) {
				namedTargets[op] += op.open[w.rec.Generation]
			}
			// If the request has a timeout, and has named every world that op waits for, it
			// shortens the whole operation. Otherwise the other worlds should keep their time.
			isForAll := timeout != 0 && namedTargets[op] == op.openInAll
			s.shortenWorldStop(op, w, s.procTimeout(timeout, w), isForAll)
		case !slices.Contains(running, w):
			running = append(running, w)
		}
	}
	if len(running) > 0 {
		operation = s.beginStop(endAll(running, stoppedCondition(reason)), false, timeout, reason)
	}
	for _, r := range results {
		if w := s.worlds[r.World]; w != nil {
			r.Operation = w.rec.Stop
		}
	}
	return operation, results
}

// stopAbsentWorld returns the result of a stop for a name that no living world has. If the name
// belongs to a task that has no world yet, it withdraws that task.
func (s *State) stopAbsentWorld(name string, generation uint64, reason string) musterv1.WorldStop_Result {
	if generation == 0 {
		withdrawn := s.withdrawTask(name, reason)
		if withdrawn {
			return musterv1.WorldStop_RESULT_ENDED
		}
	}
	if s.latestEnded(name) != nil {
		return musterv1.WorldStop_RESULT_ALREADY_ENDED
	}
	return musterv1.WorldStop_RESULT_UNKNOWN
}

// stoppedCondition returns the condition with which a world ends as Stopped.
func stoppedCondition(reason string) *musterv1.Condition {
	return &musterv1.Condition{Status: musterv1.Status_STATUS_STOPPED, Reason: clip(reason)}
}

// endInsteadOfRestart makes sure that w, which has an operation, ends when its targets are done. A
// world that is ending already keeps its own end, so a failing world remains Failed.
func (s *State) endInsteadOfRestart(w *world, end *musterv1.Condition) {
	wasRestarting := w.rec.End == nil
	wasPartial := w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.EndAsked = true
		if wasRestarting {
			rec.End = end
			rec.Restarting = musterv1.RestartPolicy_RANKS_UNSPECIFIED
			rec.StoppedBy = s.entry.caller
		}
	})
	if !wasRestarting {
		s.reconsiderXidWait(w)
		s.reconsiderEnd(w)
		return
	}
	s.setCondition(w, musterv1.Status_STATUS_STOPPING, end.Reason)
	s.touch(w)
	if op := s.stops[w.rec.Stop]; wasPartial && !op.rec.Done && s.follows(stopWidensPartialRestart) {
		s.targetSparedRanks(op, w)
	}
}

// targetSparedRanks adds the ranks that a partial restart of w has spared to its operation. Their
// timeout begins now, so the deadline of the operation may move later. If w must leave its hosts
// by a certain time, as in a drain, cutStop shortens their timeout to that time.
func (s *State) targetSparedRanks(op *stop, w *world) {
	openBefore := op.openInAll
	for _, slot := range w.members.from(0) {
		member := s.recs.at(slot)
		if _, isTarget := op.index[member.seat()]; !isTarget {
			s.targetWorker(op, w, member)
		}
	}
	deadline := s.core.ClockNs + s.procTimeout(op.rec.ProcTimeoutNs, w) + s.core.Settings.GetStopMarginNs()
	if op.openInAll > openBefore && deadline > op.rec.DeadlineNs {
		s.moveStopDeadline(op, deadline, op.rec.ProcTimeoutNs)
	}
	if op.openInAll > openBefore && w.rec.StopDeadlineNs != 0 {
		s.setWorldDeadline(w, max(deadline, w.rec.StopDeadlineNs))
	}
	s.cutStop(w)
}

// The following functions begin an operation, and choose its targets.

// ending describes the part of one world in a new operation: which ranks stop, and what follows.
type ending struct {
	world *world
	// end is the final condition of the world. It is nil if the world restarts.
	end *musterv1.Condition
	// restarting selects the ranks that start again if the world restarts. RANKS_FAILED is a partial
	// restart: the operation spares the ranks that still run, unless mustEndInPartialRestart selects
	// them.
	restarting musterv1.RestartPolicy_Ranks
	// allFailed counts the ranks that still run as failed, so a partial restart spares none.
	allFailed bool
	// notBeforeNs is a lower bound for the deadline of the operation. beginEpisode sets it to the
	// end of the hosts' leases, so that a silent host can still take the blame for the failure.
	notBeforeNs int64
}

// endAll returns the endings of worlds that all end with the same condition.
func endAll(worlds []*world, end *musterv1.Condition) []ending {
	endings := make([]ending, len(worlds))
	for i, w := range worlds {
		endings[i] = ending{world: w, end: end}
	}
	return endings
}

// stopRanks begins a stop of some worlds, in which each has its own grace.
func (s *State) stopRanks(endings []ending, reason string) { s.beginStop(endings, false, 0, reason) }

// beginStop begins an operation for some worlds, and returns its number. With everything, the
// operation is the stop of the system, and also stops the Detached members. A timeout of 0 gives
// each world its own.
func (s *State) beginStop(endings []ending, everything bool, timeout int64, reason string) uint64 {
	slices.SortFunc(endings, func(a, b ending) int { return cmp.Compare(a.world.rec.World, b.world.rec.World) })
	deadline := s.firstStopDeadline(endings, everything, timeout)
	operation := s.draw()
	rec := &musterv1.StopRecord{
		Operation:     operation,
		Reason:        clip(reason),
		Everything:    everything,
		ProcTimeoutNs: timeout,
		DeadlineNs:    deadline,
	}
	if !everything {
		rec.Team = teamOfEndings(endings)
	}
	op := newStop()
	s.stops[operation] = op
	s.putStop(op, rec)
	for _, e := range endings {
		s.addWorldToStop(op, e, reason)
	}
	if everything {
		s.core.SystemStop = operation
		for _, member := range sortedMembers(s.detached) {
			i := s.addTarget(op, nil, member)
			s.scheduleStop(op, i)
		}
	}
	s.emit(&musterv1.Event{
		Kind: musterv1.Event_KIND_STOP_BEGUN,
		Text: fmt.Sprintf("operation %d: %s", operation, reason),
	})
	s.reportTimer(Timer{AtNs: deadline, Kind: TimerStop, ID: operation})
	for _, e := range endings {
		s.advanceWorldDeadline(op, e, timeout)
		s.cutStop(e.world)
	}
	return operation
}

// teamOfEndings returns the team that owns the worlds of all endings, or "" if no team does.
func teamOfEndings(endings []ending) string {
	if len(endings) == 0 {
		return ""
	}
	team := endings[0].world.rec.Team
	for _, e := range endings {
		if e.world.rec.Team != team {
			return ""
		}
	}
	return team
}

// addWorldToStop adds a world and its targets to a new operation. The world leaves the queue, and
// becomes Stopping or Restarting.
func (s *State) addWorldToStop(op *stop, e ending, reason string) {
	w := e.world
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Stop = op.rec.Operation
		rec.StopDeadlineNs = 0
		rec.End = e.end
		rec.Restarting = e.restarting
		if e.end.GetStatus() == musterv1.Status_STATUS_STOPPED {
			rec.StoppedBy = s.entry.caller
		}
	})
	s.endWait(w)
	s.giveUpUnheardRuns(w)
	stopsAllRanks := e.restarting != musterv1.RestartPolicy_RANKS_FAILED || e.allFailed
	for rank, slot := range w.members.from(0) {
		if stopsAllRanks || s.mustEndInPartialRestart(w, rank) {
			s.targetWorker(op, w, s.recs.at(slot))
		}
	}
	status := musterv1.Status_STATUS_STOPPING
	if e.end == nil {
		status = musterv1.Status_STATUS_RESTARTING
	}
	s.setCondition(w, status, reason)
	s.touch(w)
}

// targetWorker makes a member of w a target unless it has ended, and orders the member or its host
// to stop it. The table at the top of this file lists the cases.
func (s *State) targetWorker(op *stop, w *world, member *record) {
	s.giveUpReplacedRun(w, member)
	switch {
	case member.assigned() == musterv1.Assignment_STATE_ENDED:
		return
	case s.mayRunUnheard(w, member):
		i := s.addTarget(op, w, member)
		s.stopThroughHost(op, w, i)
	case hasBegun(member) && !member.isAlive():
		// The target is done at once if the host is still lost. It lets the host report later how
		// the program has ended.
		wasLostWithHost := member.isHosted() && !member.programJoined && isLost(member)
		if wasLostWithHost && w.rec.End != nil {
			i := s.addTarget(op, w, member)
			s.stopThroughHost(op, w, i)
		}
	case !member.isHosted() || member.programJoined:
		i := s.addTarget(op, w, member)
		s.scheduleStop(op, i)
	case member.assigned() == musterv1.Assignment_STATE_ASSIGNED:
		s.cancelUnstartedTarget(op, w, member)
	default:
		i := s.addTarget(op, w, member)
		s.stopThroughHost(op, w, i)
	}
}

// mayRunUnheard reports whether the program of a hosted rank has joined and was lost, while its
// host lives and the rank may run again. The program may still be running. Unless its host ends it
// first, the next attempt could start elsewhere beside it.
func (s *State) mayRunUnheard(w *world, member *record) bool {
	isSilent := member.programJoined && isLost(member) && member.assigned() != musterv1.Assignment_STATE_ENDED
	if !isSilent || !s.follows(hostsStopSilentPrograms) {
		return false
	}
	return s.mayRunAgain(w, w.rec.End) && s.hostRecord(s.hostOf(w, member.rank)).isAlive()
}

// notStarted is the outcome of a target whose host had not accepted the order to start it.
const notStarted = "was not started"

// cancelUnstartedTarget adds the target of a rank whose host has not accepted the order to start
// it. The rank ends at once, and usually the target is done, too.
//
// But if the rank may run again and the host may still start it, the target stays open. It is done
// when the host has accepted the order to stop, or is lost. Otherwise the old attempt could start
// on that host after the next attempt has run elsewhere. The deadline ends this target too, but
// firstStopDeadline puts it after the end of the host's present lease.
func (s *State) cancelUnstartedTarget(op *stop, w *world, member *record) {
	i := s.addTarget(op, w, member)
	s.cancelRank(w, member, op.rec.Reason)
	if s.mayRunAgain(w, w.rec.End) && s.mayStillStart(w, member) {
		if s.hostOf(w, member.rank).pausesRun(member.order) { // its successor does not wait for a grace
			s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.ProcTimeoutNs = 1 })
		}
		s.stopThroughHost(op, w, i)
	} else {
		s.finishTarget(op, w, i, notStarted)
	}
}

// cancelRank withdraws the order to start a rank, and ends the rank as Stopped.
func (s *State) cancelRank(w *world, member *record, reason string) {
	s.cancelSpawn(w, member)
	slot, _ := s.lookup(member.seat())
	rec := member.clone()
	rec.setHealth(musterv1.Health_HEALTH_STOPPED, clip("was not started: "+reason))
	rec.setAssigned(musterv1.Assignment_STATE_ENDED)
	s.replaceMember(w, slot, rec)
}

// mayRunAgain reports whether the ranks of w may run again after a stop with the given end. They do
// if the end is nil. They also may if w belongs to a job, which can replace a world that has ended.
// And a world with WorldSpec.requeue may if it is failing, since a silent host may take the blame.
func (s *State) mayRunAgain(w *world, end *musterv1.Condition) bool {
	mayBeExcused := end.GetStatus() == musterv1.Status_STATUS_FAILED && w.rec.Spec.GetRequeue()
	if end == nil || mayBeExcused {
		return true
	}
	return w.rec.Replica != nil && s.follows(jobsAwaitOrders)
}

// mayStillStart reports whether a host may still act on the order to start a rank. The order may be
// in flight, or wait in a frozen agent whose lease is valid.
func (s *State) mayStillStart(w *world, member *record) bool {
	return s.follows(restartAwaitsOrders) && member.order != 0 && s.hostRecord(s.hostOf(w, member.rank)).isAlive()
}

// The following functions send the orders to stop.

// stopThroughHost orders the host of a target to stop it, in place of any earlier order. If that
// host is not Alive, or the rank has none, the target is done.
func (s *State) stopThroughHost(op *stop, w *world, i int) {
	s.cancelStop(op.targets[i]) // before Via changes the addressee
	host := s.hostRecord(s.hostOf(w, op.targets[i].Proc.Rank))
	s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.Via = host.ref() })
	if !host.isAlive() {
		s.finishWithoutHost(op, w, i)
		return
	}
	s.scheduleStop(op, i)
}

// scheduleStop orders a target to stop, in place of any earlier order. The order gets a new number,
// because its addressee ignores numbers below the highest that it has accepted.
func (s *State) scheduleStop(op *stop, i int) {
	s.cancelStop(op.targets[i])
	s.updateTarget(op, i, func(t *musterv1.StopTarget) {
		t.Order = s.draw()
		t.DueNs = s.core.ClockNs
		t.Accepted = false
	})
	s.scheduleOrders(pendingStop(op.rec.Operation, op.targets[i]))
}

// cancelStop cancels the order of a target, unless its addressee has accepted it.
func (s *State) cancelStop(t *musterv1.StopTarget) {
	if isStopPending(t) {
		addressee, order := pendingStop(t.Operation, t)
		s.cancelOrder(addressee, order.id)
	}
}

// The following functions finish targets, and then the operation.

// applyStopResult applies the answer of a member that has stopped. The answer counts only if it
// names the present incarnation, and the operation that waits for it.
func (s *State) applyStopResult(r *musterv1.StopResult) {
	rec := s.joinedAs(r.Proc)
	if rec == nil {
		return
	}
	w := s.worlds[rec.world()]
	if rec.mode() == musterv1.Mode_MODE_DETACHED {
		w = nil // A Detached member may use the name of a living world.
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
		t.ActorsStopped = r.GetActorsStopped()
		t.ActorsAborted = r.GetActorsAborted()
	})
	s.finishTarget(op, w, i, "stopped")
}

// targetDone finishes the target of a member of w, if an operation waits for that member. w is nil
// for a Detached member.
func (s *State) targetDone(w *world, member *musterv1.ProcRef, outcome string) {
	if op, i := s.openTarget(w, member); op != nil {
		s.finishTarget(op, w, i, outcome)
	}
}

// targetLost finishes the target of a member that no longer responds, unless its host must stop it.
func (s *State) targetLost(w *world, member *record, outcome string) {
	op, i := s.openTarget(w, member.ref())
	switch {
	case op == nil:
	case !s.mayRunUnheard(w, member):
		s.finishTarget(op, w, i, outcome)
	case op.targets[i].Via == nil:
		s.stopThroughHost(op, w, i)
	}
}

// openTarget returns the operation that waits for an incarnation of a member of w, and the position
// of its target. The operation is nil if none waits. w is nil for a Detached member.
func (s *State) openTarget(w *world, member *musterv1.ProcRef) (op *stop, i int) {
	operation := s.core.SystemStop
	if w != nil {
		operation = w.rec.Stop
	}
	op = s.stops[operation]
	if op == nil || op.rec.Done {
		return nil, 0
	}
	i, ok := op.index[id.SeatOf(member)]
	if !ok || op.targets[i].Done || op.targets[i].Proc.Incarnation != member.GetIncarnation() {
		return nil, 0
	}
	return op, i
}

// isStopTarget reports whether w has an operation of which rec is a target, open or done.
func (s *State) isStopTarget(w *world, rec *record) bool {
	op := s.stops[w.rec.Stop]
	if op == nil {
		return false
	}
	i, ok := op.index[rec.seat()]
	return ok && op.targets[i].Proc.Incarnation == rec.incarnation
}

// finishTarget marks an open target of w done, and cancels its order. w is nil for a Detached
// member.
func (s *State) finishTarget(op *stop, w *world, i int, outcome string) {
	s.cancelStop(op.targets[i])
	s.updateTarget(op, i, func(t *musterv1.StopTarget) {
		t.Done = true
		t.Outcome = clip(outcome)
	})
	op.countOpen(w, -1)
	if w != nil {
		s.touch(w)
	}
}

// finishStop marks an operation done if it has no open target. op may be nil.
func (s *State) finishStop(op *stop) {
	if op == nil || op.rec.Done || op.openInAll > 0 {
		return
	}
	rec := proto.CloneOf(op.rec)
	rec.Done = true
	rec.DoneNs = s.core.ClockNs
	s.putStop(op, rec)
	s.emit(&musterv1.Event{
		Kind: musterv1.Event_KIND_STOP_DONE,
		Text: fmt.Sprintf("operation %d is over", rec.Operation),
	})
	s.forgetStops()
}

// The following functions give up targets whose end is not confirmed.

// These are the outcomes of targets whose end is not confirmed.
const (
	OutcomeHostGone = "its host is gone"
	OutcomeNoAnswer = "did not answer in time"
)

// hostTargetsDone finishes the targets that h had to stop, because its agent is gone. silent means
// that the agent was lost, and has neither left nor been replaced.
//
// Programs outlive a silent agent, and the next agent reports how they have ended. So a target
// stays open if the silent agent has accepted its order, with two exceptions. A world that restarts
// does not wait, since another host takes the place. Neither does a world that has only reserved
// hosts: those are the agents of `muster run`, so no next agent will report.
func (s *State) hostTargetsDone(h *host, silent bool) {
	for seat, w := range s.ranksOn(h) {
		_, rec := s.lookup(seat)
		op, i := s.openTarget(w, rec.ref())
		if op == nil || op.targets[i].Via == nil {
			continue
		}
		nextAgentWillReport := silent && op.targets[i].Accepted && !w.rec.Spec.GetReservedOnly()
		if nextAgentWillReport && w.rec.End != nil { // A world without an End restarts.
			continue
		}
		s.finishWithoutHost(op, w, i)
	}
}

// finishWithoutHost finishes a target whose host is gone.
func (s *State) finishWithoutHost(op *stop, w *world, i int) {
	s.expectLateReport(op, i)
	s.finishTarget(op, w, i, OutcomeHostGone)
}

// stopTimedOut gives up the targets that are still open at the deadline of their operation.
func (s *State) stopTimedOut(op *stop) {
	for i, t := range op.targets {
		if t.Done {
			continue
		}
		s.cancelStop(t)
		s.expectLateReport(op, i)
		s.updateTarget(op, i, func(t *musterv1.StopTarget) {
			t.Done = true
			t.Outcome = OutcomeNoAnswer
		})
	}
	clear(op.open)
	op.openInAll = 0
	hasWorlds := false
	for _, w := range s.worldsFrom("") {
		if w.rec.Stop == op.rec.Operation {
			hasWorlds = true
			s.touch(w)
		}
	}
	// Worlds that restart leave their operation, so that settle does not finish it.
	if !hasWorlds && s.follows(stopsOfRestartsFinish) {
		s.finishStop(op)
	}
}

// expectLateReport gives up the run of a target, and notes that its host may still report how the
// program has ended. No report is expected if the order went to the member itself.
func (s *State) expectLateReport(op *stop, i int) {
	_, rec := s.lookup(id.SeatOf(op.targets[i].Proc))
	if rec.isHosted() {
		s.giveUpRun(s.worlds[rec.world()], rec)
	}
	if op.targets[i].Via == nil {
		return
	}
	s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.Unreported = rec.spawnedBy() })
}

// unreportedTarget returns the target that expects a late report about a run of a rank of w. order
// is the spawn order of that run. The operation is nil if there is no such target, or if w is nil.
func (s *State) unreportedTarget(w *musterv1.WorldRecord, seat id.Seat, order uint64) (op *stop, i int) {
	op = s.stops[w.GetStop()]
	if op == nil || order == 0 {
		return nil, 0
	}
	i, ok := op.index[seat]
	if !ok || op.targets[i].Unreported != order {
		return nil, 0
	}
	return op, i
}

// storeLateOutcome replaces the outcome of a target with the late report of its host.
func (s *State) storeLateOutcome(op *stop, i int, outcome string) {
	s.updateTarget(op, i, func(t *musterv1.StopTarget) {
		t.Unreported = 0
		t.Outcome = clip(outcome)
	})
}
