package fsm

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A host is an agent that runs ranks. It has one lease, and a rank that it runs is as alive as the
// host until the host reports its end. An agent is recognised by its key.

const (
	maxDevices = 1024
	// maxReserved bounds the worlds that a host is reserved for.
	maxReserved = 64
	// maxHosts bounds the pool.
	maxHosts = 1 << 16
	// maxFailures is the number of failures that the record of a host lists.
	maxFailures = 16
)

// joinPool applies the join of a host. It draws no number, since applyJoin has.
func (s *State) joinPool(j *musterv1.JoinRequest) *musterv1.Outcome {
	if out := checkHostSpec(j); out != nil {
		return out
	}
	h := s.pool.byName[j.Machine]
	present := s.hostRecord(h)
	if present != nil && present.joinedWith(j.Nonce) {
		return s.joined(0, present)
	}
	if out := s.checkHostJoin(h, j); out != nil {
		return out
	}
	return s.admitHost(h, j)
}

// checkHostSpec refuses a host that offers what no host can have.
func checkHostSpec(j *musterv1.JoinRequest) *musterv1.Outcome {
	spec := j.GetHost()
	switch {
	case j.Key == "":
		return refuseField(musterv1.Reason_REASON_INVALID, "key", "missing: an agent is recognised by its key")
	case j.Machine == "":
		return refuseField(musterv1.Reason_REASON_INVALID, "machine", "missing: it is the name of the host")
	case spec.GetSlots() == 0 || spec.GetSlots() > maxPerHost:
		return refuseField(musterv1.Reason_REASON_INVALID, "host.slots", "%d: must be 1 to %d", spec.GetSlots(), maxPerHost)
	case len(spec.Devices) > maxDevices || len(spec.Worlds) > maxReserved || proto.Size(spec) > MaxRequest/2:
		return refuseField(musterv1.Reason_REASON_INVALID, "host", "%d devices and %d worlds: at most %d and %d",
			len(spec.Devices), len(spec.Worlds), maxDevices, maxReserved)
	}
	for i, device := range spec.Devices {
		if device == "" || len(device) > MaxName || slices.Contains(spec.Devices[:i], device) {
			return refuseField(musterv1.Reason_REASON_INVALID, "host.devices", "device %.80q is empty, too long or given twice", device)
		}
	}
	for _, r := range spec.Worlds {
		if !fitsWorldName(r.GetWorld()) {
			return refuseField(musterv1.Reason_REASON_INVALID, "host.worlds", "a world's name has %d bytes: must be 1 to %d", len(r.GetWorld()), MaxName)
		}
	}
	return nil
}

// checkHostJoin refuses a join that is older than the last change of the host, or whose name
// another agent holds. h is nil if the name is free.
func (s *State) checkHostJoin(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	if other := s.pool.byKey[j.Key]; other != nil && other != h && s.hostRecord(other).isAlive() {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"host %s has the key of host %s, which is alive: if the state directory was copied from there, give this agent a new one (--state-dir); "+
				"if the host was renamed, wait %v", j.Machine, other.name, nanoseconds(s.leaseLeft(other)).Round(time.Second))
	}
	if h == nil {
		if s.core.LastHostRemoval > j.Issued {
			return s.refuseStaleHost(j)
		}
		if len(s.pool.hosts) >= maxHosts {
			return refuse(musterv1.Reason_REASON_FULL, "there are %d hosts: let some leave", len(s.pool.hosts))
		}
		return s.checkShare("hosts", 1, len(s.pool.hosts), maxHosts, countOf(s.pool.hosts, func(h *host) string { return h.rec.Team }))
	}
	present := s.hostRecord(h)
	if present.incarnation > j.Issued {
		return s.refuseStaleHost(j)
	}
	gone := j.HolderGoneNs != 0 && j.HolderGoneNs == s.lastReport.at(h.slot)
	if present.isAlive() && s.leaseLeft(h) >= 0 && present.key() != j.Key && !j.TakeOver && !gone {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"another agent is host %s, and its lease still runs: give this agent another name (--machine), stop the other one and wait %v, or take over (--take-over)",
			j.Machine, nanoseconds(s.leaseLeft(h)).Round(time.Second))
	}
	return nil
}

func (s *State) refuseStaleHost(j *musterv1.JoinRequest) *musterv1.Outcome {
	return s.refuseNumber(musterv1.Reason_REASON_STALE,
		"host %s has changed since the request was first sent (number %d now): send it again with issued = that number if you still mean it",
		j.Machine, s.core.Number)
}

// leaseLeft returns the time until the lease of a host ends, in nanoseconds; negative after it.
func (s *State) leaseLeft(h *host) int64 {
	return s.expiryDeadline(s.hostRecord(h), s.lastReport.at(h.slot)) - s.core.ClockNs
}

// admitHost makes the caller a host, under a new incarnation. If it is the same agent as before, it
// keeps the programs that it runs; the programs of any other earlier agent have ended.
func (s *State) admitHost(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	hostRec := &musterv1.HostRecord{Spec: j.Host}
	if other := s.pool.byKey[j.Key]; other != nil && other != h {
		hostRec.Scheduling, hostRec.Failures = other.rec.Scheduling, other.rec.Failures // it stays cordoned under a new name
		s.removeHost(other, "has another name now")
	}
	earlier, same := s.hostRecord(h), false
	if h == nil {
		hostRec.Number = s.freeHostNumber()
	} else {
		same = j.Resumes && j.Key == earlier.key()
		s.supersede(s.pool.members, earlier)
		hostRec = proto.CloneOf(h.rec)
		hostRec.Spec = j.Host
		s.withdraw(h)
		s.dropHost(h)
	}
	hostRec.Owner, hostRec.Team = s.entry.rights.owner(), s.entry.rights.Team
	s.bindHost(j.Machine)
	rec := s.recordOfJoin(id.Host(hostRec.Number), musterv1.Mode_MODE_MANAGED_BY_SYSTEM, j, s.core.Settings.Timeouts)
	if same {
		rec.setHighestOrder(earlier.highestOrder())
	}
	s.putAlive(s.pool.members, rec)
	now := s.addHost(hostRec)
	if h != nil {
		now.places, now.used = h.places, h.used
	}
	s.putHost(now, hostRec)
	s.emitHost(now, musterv1.Event_KIND_PROC_JOINED, "joined")
	for _, r := range j.Host.Worlds {
		s.reserve(now, r)
	}
	switch {
	case same:
		s.hostReturned(now, earlier)
	case h != nil:
		s.hostRestarted(now)
	}
	s.offer(now)
	s.leaveUnfit(now.places)
	return s.joined(0, rec)
}

// freeHostNumber returns the lowest number that no host has.
func (s *State) freeHostNumber() uint32 {
	number := uint32(0)
	for taken := range s.pool.members.members.from(0) {
		if taken != number {
			break
		}
		number++
	}
	return number
}

// reserve lets a world know of a host that is reserved for it. A world that is unknown is created,
// unless the host asks for a generation that has been.
func (s *State) reserve(h *host, r *musterv1.ReservedWorld) {
	name := r.World
	w := s.worlds[name]
	if r.Generation == 0 {
		s.own(w)
	}
	if w == nil && r.Generation == 0 && s.coversName(s.entry.rights, name) &&
		s.latestEnded(name) == nil && s.core.Phase == musterv1.Phase_PHASE_RUNNING && s.checkWorldCount() == nil {
		w = s.createWorld(name, s.core.Number, nil)
	}
	if w != nil && h.isReservedFor(w.rec) {
		w.reserved.Set(h.name, h)
		s.wait(w)
		s.touch(w)
	}
}

// hostReturned lets the worlds of an agent that has joined again go on.
func (s *State) hostReturned(h *host, earlier *record) {
	rec := s.hostRecord(h)
	for _, p := range h.places {
		w := s.worlds[p.World]
		if p.Place == 0 && w.rec.MasterHost == earlier.incarnation {
			s.setMaster(w, rec, w.rec.MasterPort)
		}
	}
	if len(s.pending[h.seat()]) > 0 {
		s.announce(rec)
	}
}

// hostRestarted fails the programs that ended with the earlier agent. Spawn orders that it had not
// accepted get a new incarnation, because the agent may have acted on them.
func (s *State) hostRestarted(h *host) {
	s.endRanksOf(h, "its host was restarted", s.unassign)
	for _, p := range h.places {
		s.scheduleSpawns(s.worlds[p.World])
	}
}

// releasePlaces ends the ranks of a host that has gone. Other hosts can take the places whose ranks
// were not started.
func (s *State) releasePlaces(h *host, why string) {
	s.hostTargetsDone(h, false)
	s.endRanksOf(h, "its host "+why, s.unassign)
	for _, p := range slices.Clone(h.places) {
		w := s.worlds[p.World]
		s.vacate(w, p)
		s.wait(w)
	}
	s.emitHost(h, musterv1.Event_KIND_PROC_LEFT, why)
}

// unassign takes a rank that has not begun back from its host.
func (s *State) unassign(w *world, slot Slot, rec *record) {
	s.cancelSpawn(w, rec)
	fresh := rec.clone()
	fresh.incarnation, fresh.order, fresh.machineName = s.draw(), 0, nil
	fresh.setAssigned(musterv1.Assignment_STATE_ASSIGNED)
	s.replaceMember(w, slot, fresh)
}

// removeHost removes a host and all that is known of it.
func (s *State) removeHost(h *host, why string) {
	s.releasePlaces(h, why)
	s.withdraw(h)
	s.dropHost(h)
	s.dropMember(s.pool.members, h.slot)
	s.entry.digest.dropped("host", h.rec)
	s.core.LastHostRemoval = s.core.Number
}

// hostLeft applies that a host leaves. One that is cordoned stays known for the retention, so that
// it is still cordoned when it returns.
func (s *State) hostLeft(rec *record) {
	h := s.hostAt(rec.rank)
	if h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED {
		s.removeHost(h, "left")
		return
	}
	s.releasePlaces(h, "left")
	s.withdraw(h)
	fresh := rec.clone()
	fresh.setHealth(musterv1.Health_HEALTH_STOPPED, "left")
	s.replaceMember(s.pool.members, h.slot, fresh)
	s.offer(h)
	s.forgetLater(h)
}

// forgetLater sets the deadline after which a lost host is forgotten, if it has one now.
func (s *State) forgetLater(h *host) {
	t := Timer{Kind: TimerMember, Slot: h.slot, ID: s.recs.at(h.slot).incarnation}
	if at, ok := s.Deadline(t); ok && !s.recs.at(h.slot).isAlive() {
		t.AtNs = at
		s.timer(t)
	}
}

// forgetAt returns when a host is forgotten that is no longer alive; ok is false while it has
// places. If it was closed after its last report, its retention begins then.
func (s *State) forgetAt(h *host) (atNs int64, ok bool) {
	since := s.lastReport.at(h.slot)
	if h.rec.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED {
		since = max(since, h.rec.Scheduling.SinceNs)
	}
	return since + s.core.Settings.GetRetentionNs(), len(h.places) == 0
}

// endRanksOf fails the ranks whose spawn orders a host had accepted, and calls pending for those
// whose orders it had not.
func (s *State) endRanksOf(h *host, why string, pending func(*world, Slot, *record)) {
	for m, w := range s.ranksOn(h) {
		if slot, rec := s.lookup(m); rec.isRunning() {
			s.rankEnded(w, slot, rec, &musterv1.Exit{Failure: why, Lost: true})
		}
	}
	for m, w := range s.ranksOn(h) { // afterwards, since the end of a rank can order another one
		if slot, rec := s.lookup(m); rec.assigned() == musterv1.Assignment_STATE_ASSIGNED {
			pending(w, slot, rec)
		}
	}
}

// ranksOn yields the seats of the ranks that a host has, with their worlds.
func (s *State) ranksOn(h *host) func(func(id.Seat, *world) bool) {
	places := h.places
	return func(yield func(id.Seat, *world) bool) {
		for _, p := range places {
			w := s.worlds[p.World]
			from, to := ranksOf(w.rec.Spec, p.Place)
			for rank := from; rank < to; rank++ {
				if !yield(id.Worker(p.World, rank), w) {
					return
				}
			}
		}
	}
}

// emitHost emits an event about a host.
func (s *State) emitHost(h *host, kind musterv1.Event_Kind, text string) {
	s.emitMember(s.pool.members, kind, s.hostRecord(h), fmt.Sprintf("host %s %s", h.name, text))
}

// applyScheduleHost cordons, drains or opens a host. A drain stops the worlds that run there.
func (s *State) applyScheduleHost(q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		h := s.pool.byName[q.GetHost()]
		if h == nil {
			return refuseNoHost(q.GetHost())
		}
		if timeout := q.GetProcTimeoutNs(); timeout < 0 || timeout > maxTimeout || q.GetState() > musterv1.Scheduling_STATE_DRAINING {
			return refuseField(musterv1.Reason_REASON_INVALID, "proc_timeout_ns", "%v, or state %v: must be 0 to %v, and a state that exists",
				nanoseconds(timeout), q.GetState(), nanoseconds(maxTimeout))
		}
		answer := &musterv1.ScheduleHostResponse{}
		if h.rec.Scheduling.GetState() != q.GetState() || h.rec.Scheduling.GetReason() != clip(q.GetReason()) {
			s.setScheduling(h, q.GetState(), q.GetReason(), s.entry.caller)
		}
		if q.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && len(h.rec.Failures) > 0 {
			s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Failures = nil })
		}
		if q.GetState() == musterv1.Scheduling_STATE_DRAINING {
			answer.Operation, answer.Worlds = s.drain(h, q)
		}
		if q.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && s.hostRecord(h).health == musterv1.Health_HEALTH_STOPPED {
			s.removeHost(h, "is forgotten") // it has left, and was known only because it was closed
		}
		s.settle()
		answer.Scheduling, answer.Number = h.rec.Scheduling, s.core.Number
		return &musterv1.Outcome{Body: &musterv1.Outcome_ScheduleHost{ScheduleHost: answer}}
	})
}

func refuseNoHost(name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "host", "there is no host %.80q: `muster hosts` lists them", name)
}

// setScheduling opens or closes a host. caller is empty if a rule does that.
func (s *State) setScheduling(h *host, state musterv1.Scheduling_State, reason, caller string) {
	s.withdraw(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Scheduling = &musterv1.Scheduling{
			State: state, Reason: clip(reason), SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Caller: caller,
		}
	})
	s.offer(h)
	s.forgetLater(h)
	text := SchedulingName(state)
	if reason != "" {
		text += ": " + reason
	}
	s.emitHost(h, musterv1.Event_KIND_SCHEDULING, "is "+text)
}

// drain stops the worlds that run on a host, and returns the operation and their names. Worlds with
// a restart policy start again on other hosts.
func (s *State) drain(h *host, q *musterv1.ScheduleHostRequest) (operation uint64, names []string) {
	var endings []ending
	for _, p := range h.places {
		w := s.worlds[p.World]
		if w.rec.Stop != 0 || len(names) > 0 && names[len(names)-1] == p.World {
			continue
		}
		names = append(names, p.World)
		endings = append(endings, s.leave(w, h, q.GetReason()))
	}
	if len(endings) == 0 {
		return 0, nil
	}
	return s.beginStop(endings, false, q.GetProcTimeoutNs(), endings[0].world.rec.FirstCause.Text), names
}

// leave returns how w leaves a host that is drained: it ends, or with a restart policy its ranks
// start again on other hosts.
func (s *State) leave(w *world, h *host, why string) ending {
	reason := fmt.Sprintf("host %s is drained", h.name)
	if why != "" {
		reason += ": " + why
	}
	s.blame(w, s.newCause(musterv1.Cause_FAULT_HOST, reason))
	if w.rec.Spec.GetRestart() == nil {
		return ending{world: w, end: stopped(reason)}
	}
	return ending{world: w, restarting: s.ranksToRenew(w)}
}

// withdrawFailure removes what noteFailure has noted about w at a time.
func (s *State) withdrawFailure(h *host, w *world, atNs int64) {
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Failures = slices.DeleteFunc(rec.Failures, func(f *musterv1.HostFailure) bool { return f.World == w.rec.World && f.AtNs == atNs })
	})
}

// noteFailure notes that a world's trouble began on a host. Equal failures at one moment count
// once: a lost host is one failure, however many worlds it had.
func (s *State) noteFailure(h *host, w *world, text string) {
	kept, text := h.rec.Failures, clip(text)
	if n := len(kept); n > 0 && kept[n-1].AtNs == s.core.ClockNs && kept[n-1].Text == text {
		return
	}
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Failures = append(slices.Clone(kept[max(0, len(kept)-maxFailures+1):]), &musterv1.HostFailure{
			World: w.rec.World, Text: text, AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs,
		})
	})
}

// recentFailures returns the failures of the last 24 hours.
func (s *State) recentFailures(h *host) []*musterv1.HostFailure {
	return slices.DeleteFunc(slices.Clone(h.rec.Failures), func(f *musterv1.HostFailure) bool { return s.core.ClockNs-f.AtNs > failuresNs })
}

// cordonOffender cordons the host on which w's trouble began, if that has happened too often. Call
// it when the cause is final: blameHost may withdraw it before.
func (s *State) cordonOffender(w *world) {
	h, limit := s.pool.byName[w.rec.FirstCause.GetMachine()], int(s.core.Settings.GetMaxHostFailures())
	if h == nil || limit == 0 || h.rec.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED {
		return
	}
	if recent := s.recentFailures(h); len(recent) >= limit {
		last := recent[len(recent)-1]
		s.setScheduling(h, musterv1.Scheduling_STATE_CORDONED,
			fmt.Sprintf("%s within 24 hours, the last in world %s: %s", plural(uint32(len(recent)), "failure"), last.World, last.Text), "")
	}
}

// hostUnfit closes a host that has failed its check for a rank of w, and gives the place to another
// one if no other rank there has started. The place stays until the host has refused all ranks
// there, since it may be starting them. It returns false if the rank has failed.
func (s *State) hostUnfit(w *world, slot Slot, rec *record, why string) (released bool) {
	p, ok := w.places.Get(placeOf(w.rec.Spec, rec.rank))
	if !ok {
		return false
	}
	if h := s.hostAt(p.Host); h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED {
		s.setScheduling(h, musterv1.Scheduling_STATE_CORDONED, why, "")
	}
	from, to := ranksOf(w.rec.Spec, p.Place)
	ordered := 0
	for rank := from; rank < to; rank++ {
		_, other := s.lookup(id.Worker(w.rec.World, rank))
		if other.assigned() > musterv1.Assignment_STATE_ACCEPTED {
			return false
		}
		if other.isHosted() && other.order != 0 {
			ordered++
		}
	}
	s.unassign(w, slot, rec)
	if ordered == 1 { // only this one
		s.vacate(w, p)
		s.wait(w)
	}
	return true
}

// orderRefused orders a host again to start what it has refused of a place, now that it has started
// another rank there, or that one has ended.
func (s *State) orderRefused(w *world, rank uint32) {
	p, ok := w.places.Get(placeOf(w.rec.Spec, rank))
	if !ok {
		return
	}
	h := s.hostAt(p.Host)
	if h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED {
		return // it has refused nothing
	}
	from, to := ranksOf(w.rec.Spec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.assigned() == musterv1.Assignment_STATE_ASSIGNED && rec.order == 0 {
			s.scheduleSpawns(w)
			return
		}
	}
}

// takeBack lets another host have a place, unless the present one has accepted a rank there.
func (s *State) takeBack(w *world, p *musterv1.PlaceRecord) {
	from, to := ranksOf(w.rec.Spec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.assigned() > musterv1.Assignment_STATE_ASSIGNED {
			return
		}
	}
	for rank := from; rank < to; rank++ {
		if slot, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() {
			s.unassign(w, slot, rec)
		}
	}
	s.vacate(w, p)
	s.wait(w)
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
