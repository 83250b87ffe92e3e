package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file decides how a host is cordoned, drained and opened again.
//
// A host that is cordoned or draining is closed: it gets no new places. Operators request that, and
// failures on a host cause a cordon (rules_failure_bad_hosts.go, rules_failure_restart_hosts.go).
// The state lasts until the host is opened or forgotten, also if its agent leaves and returns.
//
//	state          the worlds that run on the host                     see
//	open           go on                                               changeHostScheduling
//	cordoned       go on                                               changeHostScheduling
//	planned drain  go on, or move after a save, until the deadline     planDrain, rules_pool_moves.go
//	waiting drain  move if they have asked for restarts, or go on      drainStops
//	full drain     stop, and with a restart policy start elsewhere     drainHost
//
// A drain waits unless its request has stop_all or a deadline, so that nobody ends a job by
// accident. To the worlds that it waits for, it is a cordon: its grace does not bind them either.
//
// A planned drain is stored as a cordon with a deadline, at which it becomes a full drain. Until
// then, a world leaves the host only where that loses no work: at its end, or at the end of a save.
// A cordon or an uncordon withdraws the plan. With backfill, the host takes short worlds meanwhile
// (rules_pool_backfill.go).
//
// A waiting drain and a deadline add up, in either order. For example, after `drain --by 4h` and a
// plain `drain`, a job with --restart moves at once, and a batch job has four hours to end.
//
// A drain is a fault of the host, so it uses none of a world's restarts. A world whose ranks on the
// host have all ended only loses its places there, and goes on. Ranks that have not started leave
// any closed host without a stop (rules_world_waits.go).
//
// A request may name several hosts. It changes all of them or none, and no world stops or starts
// before all have changed. Otherwise, an elastic world would start on the first host that opens,
// and a drained world would move to the next host of the list.
//
// These scripts in testdata show the rules: hosts_schedule.txt, hosts_drain_idle.txt,
// hosts_drain_first.txt, max_grace_drain.txt, drain_waits.txt, drain_by.txt, drain_self.txt and
// drain_lists.txt.

// MaxScheduledHosts limits the hosts that one request names. The answer about each is stored.
const MaxScheduledHosts = 1000

// applyScheduleHost cordons, drains, opens or removes hosts. A request with a deadline plans a
// drain, and a request that names GPUs applies only to those.
func (s *State) applyScheduleHost(q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		hosts, refusal := s.findScheduledHosts(q)
		if refusal != nil {
			return refusal
		}
		if refusal := s.checkScheduleHost(hosts, q); refusal != nil {
			return refusal
		}
		answers := s.scheduleHosts(hosts, q)
		answer := answers[0]
		if s.namesHostList(q) {
			shortenAnswers(answers)
			answer = &musterv1.ScheduleHostResponse{Hosts: answers, Number: s.core.Number}
		}
		return &musterv1.Outcome{Body: &musterv1.Outcome_ScheduleHost{ScheduleHost: answer}}
	})
}

func (s *State) namesHostList(q *musterv1.ScheduleHostRequest) bool {
	return len(q.GetHosts()) > 0 && s.follows(hostListsAreAtomic)
}

func (s *State) plansDrain(q *musterv1.ScheduleHostRequest) bool {
	return q.GetByNs() != 0 && s.follows(drainsMayBePlanned)
}

func (s *State) removesHosts(q *musterv1.ScheduleHostRequest) bool {
	return q.GetRemove() && s.follows(hostsMayBeRemoved)
}

func (s *State) namesSingleGPUs(q *musterv1.ScheduleHostRequest) bool {
	return len(q.GetGpus()) > 0 && s.follows(gpusFail)
}

// scheduledNames returns the names of the hosts that a request changes. There is at least one.
func (s *State) scheduledNames(q *musterv1.ScheduleHostRequest) []string {
	if s.namesHostList(q) {
		return q.Hosts
	}
	return []string{q.GetHost()}
}

// findScheduledHosts returns the hosts that a request names, or else a refusal.
func (s *State) findScheduledHosts(q *musterv1.ScheduleHostRequest) (hosts []*host, refusal *musterv1.Outcome) {
	names := s.scheduledNames(q)
	hasRepeats := len(slices.Compact(slices.Sorted(slices.Values(names)))) < len(names)
	if hasRepeats || len(names) > MaxScheduledHosts {
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "hosts",
			"name at most %d hosts, and each only once", MaxScheduledHosts)
	}
	for _, name := range names {
		h := s.pool.byName[name]
		if h == nil {
			return nil, refuseNoHost(name)
		}
		hosts = append(hosts, h)
	}
	return hosts, nil
}

// checkScheduleHost returns a refusal unless a request can be applied to all of its hosts.
func (s *State) checkScheduleHost(hosts []*host, q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	timeout := q.GetProcTimeoutNs()
	if timeout < 0 || timeout > maxTimeout || q.GetState() > musterv1.Scheduling_STATE_DRAINING {
		return refuseField(musterv1.Reason_REASON_INVALID, "proc_timeout_ns",
			"%v, or state %v: must be 0 to %v, and a state that exists",
			nanoseconds(timeout), q.GetState(), nanoseconds(maxTimeout))
	}
	switch {
	case s.removesHosts(q):
		return s.checkHostRemoval(hosts, q)
	case s.declaresOff(q):
		return s.checkOff(hosts, q)
	case s.plansDrain(q):
		return checkDrainPlan(q)
	case s.namesSingleGPUs(q):
		return checkScheduleGPUs(hosts, q)
	}
	return nil
}

// scheduleHosts applies a valid request, and returns the answer for each host.
func (s *State) scheduleHosts(hosts []*host, q *musterv1.ScheduleHostRequest) (answers []*musterv1.ScheduleHostResponse) {
	if s.removesHosts(q) {
		return s.removeHostsOnRequest(hosts)
	}
	for _, h := range hosts {
		switch {
		case s.plansDrain(q):
			s.planDrain(h, q)
		case s.namesSingleGPUs(q):
			s.scheduleGPUs(h, q)
		default:
			s.changeHostScheduling(h, q)
		}
	}
	for _, h := range hosts {
		if s.declaresOff(q) {
			s.declareOff(h)
		}
	}
	drainsNow := q.State == musterv1.Scheduling_STATE_DRAINING && !s.plansDrain(q)
	for _, h := range hosts {
		answer := &musterv1.ScheduleHostResponse{}
		if drainsNow {
			reason := cmp.Or(q.Reason, h.rec.Scheduling.Reason)
			answer.Operation, answer.Worlds = s.drainHost(h, reason, q.ProcTimeoutNs)
		}
		answers = append(answers, answer)
	}
	s.settle()
	for i, h := range hosts {
		answers[i].Scheduling = shownScheduling(h.rec.Scheduling)
		answers[i].Number = s.core.Number
		answers[i].AwaitedWorlds = s.awaitedWorlds(h)
		if s.plansDrain(q) || h.drainWaits() {
			answers[i].DrainInNs = int64(s.drainIn(h))
		}
	}
	return answers
}

// shortenAnswers removes the texts from the answers beyond the first MaxRequest bytes. The rest of
// an answer has about 100 bytes, so the answers for the longest list fit in one record.
func shortenAnswers(answers []*musterv1.ScheduleHostResponse) {
	size := 0
	for _, answer := range answers {
		size += proto.Size(answer)
		if size <= MaxRequest {
			continue
		}
		answer.Worlds, answer.AwaitedWorlds = nil, nil
		answer.Scheduling = proto.CloneOf(answer.Scheduling)
		if c := answer.Scheduling; c != nil {
			c.Reason, c.Caller, c.Cordon = "", "", nil
		}
	}
}

func refuseNoHost(name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "host",
		"there is no host %.80q: `muster hosts` lists them", name)
}

// drainsItself reports whether a request is the drain of h by its own credential, which needs no
// operator. A host cannot open itself, since an operator may have closed it. h may be nil.
func (s *State) drainsItself(r Rights, h *host, q *musterv1.ScheduleHostRequest) bool {
	if !s.follows(hostsDrainThemselves) || r.Role != roleHost {
		return false
	}
	if h == nil || q.GetState() != musterv1.Scheduling_STATE_DRAINING {
		return false
	}
	if !r.Single { // a credential that several hosts share does not prove which of them calls
		for _, other := range unsorted(nil, s.pool.hosts) {
			if other != h && r.ownsHost(other) {
				return false
			}
		}
	}
	return r.ownsHost(h)
}

// changeHostScheduling gives h the state that a request asks for, at once. A request that repeats
// the present state and reason keeps the time of the first request.
func (s *State) changeHostScheduling(h *host, q *musterv1.ScheduleHostRequest) {
	present := h.rec.Scheduling
	next := &musterv1.Scheduling{State: q.State, Reason: q.Reason, Caller: s.entry.caller}
	s.keepReasons(h, next)
	isDrain := q.State == musterv1.Scheduling_STATE_DRAINING
	next.Waits = isDrain && !q.StopAll && !h.isFullyDraining() && s.follows(drainsWait)
	if next.Waits {
		s.keepDeadline(h, next)
	}
	hasSameState := present.GetState() == next.State && present.GetWaits() == next.Waits
	isRepeated := hasSameState && present.GetReason() == clip(next.Reason)
	confirmsRule := present.GetForFailures() && s.follows(cordonsKeepTheirReason) // no rule reopens h then
	if !isRepeated || confirmsRule || h.awaitsDrain() {
		s.putScheduling(h, next)
	}
	if q.State == musterv1.Scheduling_STATE_UNSPECIFIED {
		s.hostOpened(h)
	}
}

// keepDeadline carries the planned drain of h, if it has one, over to its next scheduling.
func (s *State) keepDeadline(h *host, next *musterv1.Scheduling) {
	if atNs, isPlanned := h.drainAt(); isPlanned {
		next.DrainByNs = max(atNs-s.core.ClockNs, 1)
		next.DrainGraceNs = h.rec.Scheduling.DrainGraceNs
		next.IsOutOfService = true
	}
}

// hostOpened clears the failures of a host that an operator has opened. If a host that has left
// stayed known only because it was closed, it is forgotten, unless one of its GPUs is still out.
func (s *State) hostOpened(h *host) {
	s.acceptMissingGPUs(h)
	if len(h.rec.Failures)+len(h.rec.SlowJobs) > 0 {
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Failures, rec.SlowJobs = nil, nil })
	}
	if s.hasLeft(h) && !s.remembers(h) && !slices.ContainsFunc(h.rec.Gpus, hasFaultOrCordon) {
		s.removeHost(h, "is forgotten")
	}
}

// setScheduling opens or closes a host, and withdraws its planned drain. caller is empty if a rule
// has decided that.
func (s *State) setScheduling(h *host, state musterv1.Scheduling_State, reason, caller string) {
	s.putScheduling(h, &musterv1.Scheduling{State: state, Reason: reason, Caller: caller})
}

// putScheduling adds the present time to the next scheduling of h, stores it, and emits an event.
func (s *State) putScheduling(h *host, next *musterv1.Scheduling) {
	reason := next.Reason
	next.Reason = clip(reason)
	next.SinceNs, next.SinceUnixMs = s.core.ClockNs, s.entry.wallMs
	s.withdrawRoom(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Scheduling = next })
	s.offerRoom(h)
	s.armForgetHost(h)
	s.reviewMoves(h)
	s.reviewWaitsOn(h)

	text := SchedulingName(next.State)
	if h.backfills() {
		text = "open for backfill"
	}
	if h.awaitsDrain() {
		text += fmt.Sprintf(", and is drained in %v", s.drainIn(h))
	}
	if reason != "" {
		text += ": " + reason
	}
	if next.Cordon != nil {
		text += "; it is cordoned: " + next.Cordon.Reason
	}
	s.emitHost(h, musterv1.Event_KIND_SCHEDULING, "is "+text)
}

// SchedulingName returns a scheduling state as the command line shows it.
func SchedulingName(state musterv1.Scheduling_State) string {
	switch state {
	case musterv1.Scheduling_STATE_CORDONED:
		return "cordoned"
	case musterv1.Scheduling_STATE_DRAINING:
		return "draining"
	}
	return "open"
}

// Drains.

// drainWaits reports whether h has a waiting drain. It returns false if h is nil.
func (h *host) drainWaits() bool { return h.isDraining() && h.rec.Scheduling.Waits }

// isFullyDraining reports whether h has a drain that stops all worlds.
func (h *host) isFullyDraining() bool { return h.isDraining() && !h.drainWaits() }

// drainStops reports whether h has a drain that takes w off the host. h may be nil.
func (s *State) drainStops(h *host, w *world) bool {
	return h.isDraining() && (!h.drainWaits() || s.mayBeMoved(w))
}

// mayBeMoved reports whether w or its job asksForRestarts, and so expects to be interrupted.
func (s *State) mayBeMoved(w *world) bool {
	if w.rec.Spec.GetRestart() == nil {
		return s.jobThatMoves(w) != nil
	}
	return s.asksForRestarts(w.rec)
}

// awaitedWorlds returns the names of the running worlds that the waiting drain of h leaves alone.
func (s *State) awaitedWorlds(h *host) (names []string) {
	if !h.drainWaits() {
		return nil
	}
	for _, p := range h.places {
		if w := s.worlds[p.World]; w.rec.Stop == 0 && !s.drainStops(h, w) {
			names = append(names, p.World)
		}
	}
	return slices.Compact(names) // the places of a world are adjacent
}

// drainHost stops the worlds that the drain of h does not wait for, in one stop operation. It
// returns that operation and the names of its worlds, or 0 and nil if there are none. A world that
// is stopping already stays in its own operation, which the drain may shorten. graceNs is the time
// for each program to end. If it is 0, each world has its own.
func (s *State) drainHost(h *host, reason string, graceNs int64) (operation uint64, names []string) {
	s.vacateEndedPlaces(h)
	s.moveHeldBackPlaces(h)
	s.setDrainGrace(h, graceNs)
	var endings []ending
	for i, p := range h.places {
		if i > 0 && h.places[i-1].World == p.World { // the places of a world are adjacent
			continue
		}
		w := s.worlds[p.World]
		s.cutStop(w)
		if w.rec.Stop != 0 || !s.drainStops(h, w) || s.drainAwaitsAnswer(w, h) {
			continue
		}
		names = append(names, p.World)
		endings = append(endings, s.blameDrain(w, h, reason))
	}
	if len(endings) == 0 {
		return 0, nil
	}
	cause := endings[0].world.rec.FirstCause.Text // the drain, for all of them
	return s.beginStop(endings, false, graceNs, cause), names
}

// vacateEndedPlaces takes from h the places in which all programs have ended, so that a drain does
// not stop their worlds. A world that is stopping keeps its places.
func (s *State) vacateEndedPlaces(h *host) {
	if !s.follows(drainVacatesIdlePlaces) {
		return
	}
	for _, p := range slices.Clone(h.places) {
		if w := s.worlds[p.World]; w.rec.Stop == 0 && s.placeHasEnded(w, p) {
			s.vacatePlace(w, p)
			s.updateWaiting(w)
		}
	}
}

// placeHasEnded reports whether the programs of all ranks of a place have ended.
func (s *State) placeHasEnded(w *world, p *musterv1.PlaceRecord) bool {
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.assigned() != musterv1.Assignment_STATE_ENDED {
			return false
		}
	}
	return true
}

// setDrainGrace stores when the grace of a drain ends, if the drain has one. The stored time counts
// from the start of the drain, which is earlier than a repeated request.
func (s *State) setDrainGrace(h *host, graceNs int64) {
	if graceNs == 0 || !s.follows(BoundsHolding) {
		return
	}
	endNs := s.allowedDrainGrace(graceNs + s.core.ClockNs - h.rec.Scheduling.SinceNs)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Scheduling.GraceNs = min(endNs, maxClock) })
}

// allowedDrainGrace cuts the grace of a drain to max-grace if the caller is a host or belongs to a
// team. The worlds on the caller's host may occupy other hosts, too. Any other caller, such as an
// administrator, may ask for any grace.
func (s *State) allowedDrainGrace(graceNs int64) int64 {
	maxGrace := s.strayGrace() // 0 if there is no bound
	r := s.entry.rights
	isBounded := !r.covers("") || r.Role == roleHost
	if maxGrace != 0 && isBounded {
		return min(graceNs, maxGrace)
	}
	return graceNs
}

// blameDrain makes the drain of h the first cause of w, and returns how w leaves the host. A world
// with a restart policy starts its ranks again on other hosts, and any other world is Stopped. The
// caller begins the stop operation.
func (s *State) blameDrain(w *world, h *host, why string) ending {
	reason := fmt.Sprintf("host %s is drained", h.name)
	if why != "" {
		reason += ": " + why
	}
	s.setFirstCause(w, s.newCause(musterv1.Cause_FAULT_HOST, reason))
	if w.rec.Spec.GetRestart() == nil && !s.scriptAwaitsNodes(w) {
		return ending{world: w, end: stoppedCondition(reason)}
	}
	return ending{world: w, restarting: s.ranksToRenew(w)}
}

// Planned drains.

// checkDrainPlan returns a refusal unless a request with a deadline is valid.
func checkDrainPlan(q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	drainsWholeHost := q.State == musterv1.Scheduling_STATE_DRAINING && len(q.Gpus) == 0
	if q.ByNs < 0 || q.ByNs > maxTimeout || !drainsWholeHost {
		return refuseField(musterv1.Reason_REASON_INVALID, "by_ns",
			"%v: must be 0 to %v, and is only for the drain of a host",
			nanoseconds(q.ByNs), nanoseconds(maxTimeout))
	}
	return nil
}

// planDrain applies a request with a deadline. It does not postpone a full drain. Only an
// operator can postpone a planned drain, so a script on the host may repeat its request.
func (s *State) planDrain(h *host, q *musterv1.ScheduleHostRequest) {
	plannedNs, isPlanned := h.drainAt()
	hostWouldPostpone := isPlanned && s.entry.rights.Role == roleHost && plannedNs <= s.core.ClockNs+q.ByNs
	if h.isFullyDraining() || hostWouldPostpone {
		return
	}
	plan := &musterv1.Scheduling{
		State:          musterv1.Scheduling_STATE_CORDONED,
		Reason:         q.Reason,
		Caller:         s.entry.caller,
		DrainByNs:      q.ByNs,
		DrainGraceNs:   s.allowedDrainGrace(q.ProcTimeoutNs),
		Backfill:       s.grantsBackfill(h, q),
		IsOutOfService: s.isOutOfService(h),
	}
	if h.drainWaits() {
		plan.State, plan.Waits = musterv1.Scheduling_STATE_DRAINING, true
	}
	s.keepReasons(h, plan)
	s.putScheduling(h, plan)
	s.armDrain(h)
	s.vacateEndedPlaces(h)
}

// awaitsDrain reports whether h has a planned drain. It returns false if h is nil.
func (h *host) awaitsDrain() bool { return h != nil && h.rec.Scheduling.GetDrainByNs() != 0 }

// drainAt returns when the planned drain of h begins. ok is false if h has none, or is nil.
func (h *host) drainAt() (atNs int64, ok bool) {
	if !h.awaitsDrain() {
		return 0, false
	}
	return h.rec.Scheduling.SinceNs + h.rec.Scheduling.DrainByNs, true
}

// drainIn returns the time until the planned drain of h in whole seconds, or 0 if h has none.
func (s *State) drainIn(h *host) time.Duration {
	at, _ := h.drainAt()
	return nanoseconds(max(at-s.core.ClockNs, 0)).Round(time.Second)
}

// armDrain arms the timer for the planned drain of h, if it has one.
func (s *State) armDrain(h *host) {
	if at, ok := h.drainAt(); ok {
		s.reportTimer(Timer{AtNs: at, Kind: TimerDrain, ID: uint64(h.rec.Number)})
	}
}

// beginDueDrains drains each host with one of the numbers if its planned drain is due.
func (s *State) beginDueDrains(numbers []uint32) {
	for _, number := range numbers {
		if !s.isDue(TimerDrain, uint64(number)) {
			continue
		}
		h := s.hostAt(number)
		plan := h.rec.Scheduling
		// Omits 9 fields.
		s.putScheduling(h, &musterv1.Scheduling{
			State: musterv1.Scheduling_STATE_DRAINING, Reason: plan.Reason, Caller: plan.Caller, Cordon: plan.Cordon,
		})
		s.drainHost(h, plan.Reason, plan.DrainGraceNs)
	}
}

// fitsDrainPlan reports whether the planned drain in a stored host is within its bounds.
func fitsDrainPlan(c *musterv1.Scheduling) bool {
	by, grace := c.GetDrainByNs(), c.GetDrainGraceNs()
	if min(by, grace) < 0 || max(by, grace) > maxTimeout {
		return false
	}
	if c.GetBackfill() && by == 0 {
		return false
	}
	isWaitingDrain := c.GetState() == musterv1.Scheduling_STATE_DRAINING && c.Waits && !c.Backfill
	return by == 0 || c.State == musterv1.Scheduling_STATE_CORDONED || isWaitingDrain
}
