package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file has the short reads with which the server and the leader's loops observe the state.
// None of them checks the rights of a user. Its sections answer these questions:
//
//	the cluster   What are its totals, its clock and its epoch?      Status, PoolStatus, Number, …
//	seats         Which member holds a seat, and how is it reached?  Present, Locate, Addressee, …
//	hosts         Has a world ended for which a host is reserved?    EndOf, MayHaveHad
//	deadlines     What must the leader watch, and propose?           Timers, Observe, Agents, …
//	settings      Which settings exist, and what are their values?   Settings, ListSettings, …
//
// A read decides nothing. The leader may propose a command because of a read, but the state can
// change before that command is applied, so the rules check it again.
//
// See clock.txt and dropped.txt in testdata for Status, and rules_member_brake_test.go for Agents.

// Status returns a summary of the state, without the pool.
func (s *State) Status() *musterv1.StateStatus {
	procs := s.recs.len() - len(s.free) - len(s.pool.hosts) // all slots that are in use, except those of hosts
	return &musterv1.StateStatus{
		ExecutionId: s.core.ExecutionId, Phase: s.core.Phase,
		Epoch: s.core.Epoch, Number: s.core.Number, ClockNs: s.core.ClockNs,
		Worlds: uint32(len(s.worlds)), EndedWorlds: uint32(len(s.ended)), Procs: uint32(procs), Unhealthy: s.unhealthy,
		Restoring: s.staged != nil, Settings: s.core.Settings, Brake: s.Brake(),
		MachineVersion: s.core.MachineVersion, HeldBackBy: s.heldBackBy(),
	}
}

// RulesOfNode returns the newest version of the rules that a server has registered, or 0.
func (s *State) RulesOfNode(serverID string) uint32 { return s.nodes[serverID].GetMachineVersion() }

// heldBackBy returns the nodes that prevent an upgrade of the rules: they support no newer version,
// but some other node does.
func (s *State) heldBackBy() []string {
	var old []string
	someNodeIsNewer := false
	for _, n := range sorted(s.nodes) {
		if n.MachineVersion <= s.core.MachineVersion {
			old = append(old, n.Name)
		} else {
			someNodeIsNewer = true
		}
	}
	if !someNodeIsNewer {
		return nil
	}
	return old
}

// PoolStatus returns a summary of the pool. It reads every host. An unwell host counts as cordoned.
func (s *State) PoolStatus() *musterv1.PoolStatus {
	p, _ := StepReader(s.atOnce).PoolStatus()
	return p
}

// PoolStatus is State.PoolStatus in short steps. It omits a host that joins or leaves meanwhile.
func (read StepReader) PoolStatus() (*musterv1.PoolStatus, error) {
	p := &musterv1.PoolStatus{}
	collect := func(s *State) []uint32 {
		p.WaitingWorlds = uint32(s.pool.waiting.Len() - len(s.DeferredWorlds()))
		return unsortedKeys(s.pool.hosts)
	}
	err := visitInSteps(read, collect, func(s *State, number uint32) int {
		h := s.hostAt(number)
		if h == nil {
			return 1
		}
		switch state := h.rec.Scheduling.GetState(); {
		case s.hasLeft(h):
			p.Left++
		case !s.hostRecord(h).isAlive():
			p.Lost++
		case !h.isDraining() && !h.isInService():
			p.Cordoned++
		case state == musterv1.Scheduling_STATE_DRAINING:
			p.Draining++
		default:
			p.Open++
			if !h.isReserved() {
				s.addRoomToPoolStatus(p, h)
			}
		}
		return scanCost + len(h.places)
	})
	return p, err
}

// addRoomToPoolStatus adds the slots and GPUs of a host. It omits the room that is out because of
// faulty or cordoned GPUs, and the allowance for ranks without GPUs.
func (s *State) addRoomToPoolStatus(p *musterv1.PoolStatus, h *host) {
	offered := RoomOf(h.rec.Spec).Minus(h.roomOut())
	used := h.used.Minus(Room{Slots: s.usedAllowance(h)}).Min(offered)
	p.Slots += uint64(offered.Slots)
	p.UsedSlots += uint64(used.Slots)
	p.Gpus += uint64(offered.GPUs)
	p.UsedGpus += uint64(used.GPUs)
}

// ClusterID returns the cluster's id; empty before the first TermStart.
func (s *State) ClusterID() string { return s.core.ClusterId }

// OriginalClusterID is ClusterID, but empty once the cluster may start the ranks of another one.
func (s *State) OriginalClusterID() string {
	if s.core.RestoreEpoch != 0 || s.core.IsDeclaredNew {
		return ""
	}
	return s.core.ClusterId
}

// Epoch returns the first number of the present history. A restore begins a new history.
func (s *State) Epoch() uint64 { return s.core.Epoch }

// RestoreEpoch returns the epoch that the last restore began; 0 if there was none. Smaller numbers
// belong to a history that the restore has replaced.
func (s *State) RestoreEpoch() uint64 { return s.core.RestoreEpoch }

// Restoring reports whether a restore is in progress.
func (s *State) Restoring() bool { return s.staged != nil }

// Number returns the last number drawn.
func (s *State) Number() uint64 { return s.core.Number }

// ClockNs returns the cluster clock in nanoseconds.
func (s *State) ClockNs() int64 { return s.core.ClockNs }

// MachineVersion returns the version of the rules that Apply follows; 0 before the first TermStart.
func (s *State) MachineVersion() uint32 { return s.core.MachineVersion }

// BareTermStarts returns the number of leader changes since the last entry with another command.
func (s *State) BareTermStarts() uint32 { return s.core.BareTermStarts }

// HasNode reports whether a server has registered.
func (s *State) HasNode(serverID string) bool { return s.nodes[serverID] != nil }

// Answered reports whether a client request was applied before, so that a retry only gets its
// answer again.
func (s *State) Answered(meta *musterv1.RequestMeta) bool {
	return s.requests.byID[string(meta.GetId())] != nil
}

// Seats.

// Present returns the incarnation that holds a seat now, as a member of a world or Detached; 0 if
// the seat is vacant.
func (s *State) Present(p *musterv1.ProcRef) uint64 {
	if rec := s.holder(id.SeatOf(p)); rec != nil {
		return rec.incarnation
	}
	return 0
}

// Holder returns the member that holds the seat, or the name of a host, that a join asks for; nil
// if that seat or name is free.
func (s *State) Holder(j *musterv1.JoinRequest) *musterv1.ProcRef {
	if j.GetRole() == musterv1.Role_ROLE_HOST {
		return s.hostRecord(s.pool.byName[j.GetMachine()]).ref()
	}
	return s.holder(id.Worker(j.GetWorld(), j.GetRank())).ref()
}

// Predecessor is a living host that a join would replace, since it has the same name and key.
type Predecessor struct {
	Proc    *musterv1.ProcRef
	Address string
	// LastReportNs is the cluster time of its last report. If its agent runs and reaches the leader,
	// it reports again by OverdueNs, which is within its lease.
	LastReportNs, OverdueNs int64
	// LatestNs replaces OverdueNs if that agent must first find a new leader. The agents of a large
	// pool spread their return, so it is later by returnPerHost for each host, but within the lease.
	LatestNs int64
}

// returnPerHost is several times the measured time that a leader needs to take an agent back.
const returnPerHost = second / 100

// PredecessorOf returns nil if the join of a host has no Predecessor, or is a retry.
func (s *State) PredecessorOf(j *musterv1.JoinRequest) *Predecessor {
	h := s.pool.byName[j.GetMachine()]
	rec := s.hostRecord(h)
	if rec == nil || !rec.isAlive() || rec.key() != j.Key || rec.joinedWith(j.Nonce) {
		return nil
	}
	lastNs, graceNs := s.lastReport.at(h.slot), s.core.Settings.GetGraceNs()
	beforeExpiryNs := lastNs + rec.timeouts.GetLeaseNs() - graceNs
	overdueNs := min(lastNs+2*rec.timeouts.GetReportIntervalNs()+graceNs, beforeExpiryNs)
	latestNs := min(overdueNs+int64(s.HostCount())*returnPerHost, beforeExpiryNs)
	return &Predecessor{Proc: rec.ref(), Address: rec.address(), LastReportNs: lastNs, OverdueNs: overdueNs, LatestNs: latestNs}
}

// LastReportNs returns the cluster clock at the last report of the present member of a seat; 0 for
// a vacant seat and for Detached members.
func (s *State) LastReportNs(p *musterv1.ProcRef) int64 {
	slot, rec := s.lookup(id.SeatOf(p))
	if rec == nil {
		return 0
	}
	return s.lastReport.at(slot)
}

// HasLivingWorlds reports whether any world has not ended.
func (s *State) HasLivingWorlds() bool { return len(s.worlds) > 0 }

// SilentSince reports whether a slot below Slots has a living member with a lease whose last report
// is no later than a cluster time.
func (s *State) SilentSince(slot Slot, sinceNs int64) bool {
	rec := s.recs.at(slot)
	return rec != nil && rec.isAlive() && hasLease(rec) && s.lastReport.at(slot) <= sinceNs
}

// LeaseNs returns the length of the lease of the member in a slot for which SilentSince is true.
func (s *State) LeaseNs(slot Slot) int64 { return s.recs.at(slot).timeouts.GetLeaseNs() }

// Members looks up many ranks of one world and role quickly. It is valid until the State changes.
type Members struct {
	s     *State
	ranks *rankTable
}

// Members returns the members of a world that have a role, without Detached ones. An unknown world
// has none.
func (s *State) Members(world string, role musterv1.Role) Members {
	w := s.worldOrPool(id.Seat{World: world, Role: id.RoleOf(role)})
	if w == nil {
		return Members{s, &rankTable{}}
	}
	return Members{s, &w.members}
}

// Incarnation returns the incarnation that holds a rank now; 0 if the rank is vacant.
func (m Members) Incarnation(rank uint32) uint64 {
	slot, ok := m.ranks.at(rank)
	if !ok {
		return 0
	}
	if incarnation := m.s.alive[slot]; incarnation != 0 { // this is faster than reading the record
		return incarnation
	}
	return m.s.recs.at(slot).incarnation
}

// MaxDetached limits the result of DetachedMembers, since its caller holds a lock.
const MaxDetached = 4096

// DetachedMembers returns up to MaxDetached Detached members, in order of (world, role, rank). The
// list begins after the given member, or at the first member if after is nil.
func (s *State) DetachedMembers(after *musterv1.ProcRef) []*musterv1.ProcRef {
	var out []*musterv1.ProcRef
	s.detachedInOrder.Ascend(id.SeatOf(after), func(m id.Seat) bool {
		if after == nil || m != id.SeatOf(after) {
			out = append(out, s.detached[m].ref())
		}
		return len(out) < MaxDetached
	})
	return out
}

// Locate returns the address of the worker that holds p's seat, whatever incarnation p names. If
// the seat is vacant or its worker has no address, Locate returns the address of the world.
func (s *State) Locate(p *musterv1.ProcRef) *musterv1.Located {
	m := id.SeatOf(p)
	out := &musterv1.Located{Proc: m.Ref(0)}
	if rec := s.holder(m); rec != nil {
		out.Proc, out.Address = rec.ref(), rec.address()
	}
	if w := s.worlds[m.World]; w != nil {
		out.Address = cmp.Or(out.Address, w.rec.Spec.GetAddress())
	}
	return out
}

// Addressee returns the worker that receives a message for p, with its present incarnation. If
// there is none, it returns the reason instead, also in words. If p names an incarnation, only that
// incarnation can receive the message.
func (s *State) Addressee(p *musterv1.ProcRef) (to *musterv1.ProcRef, delivery musterv1.Delivery, why string) {
	m := id.SeatOf(p)
	rec := s.holder(m)
	if rec == nil {
		delivery, why = s.whyVacant(m)
		return nil, delivery, why
	}
	if named := p.GetIncarnation(); named != 0 && named != rec.incarnation {
		return nil, musterv1.Delivery_DELIVERY_SUPERSEDED,
			fmt.Sprintf("%s now is incarnation %d, not %d", m, rec.incarnation, named)
	}
	if rec.mode() != musterv1.Mode_MODE_DETACHED {
		switch rec.health {
		case musterv1.Health_HEALTH_FAILED, musterv1.Health_HEALTH_COMPLETED, musterv1.Health_HEALTH_STOPPED:
			return nil, musterv1.Delivery_DELIVERY_ENDED, fmt.Sprintf("%s is %s", m, HealthName(rec.health))
		}
		if rec.isHosted() && !rec.programJoined {
			return nil, musterv1.Delivery_DELIVERY_NOT_JOINED,
				fmt.Sprintf("a host runs %s, and its program has not joined", m)
		}
	}
	return rec.ref(), musterv1.Delivery_DELIVERY_UNSPECIFIED, ""
}

// whyVacant returns why a message for a vacant seat has no addressee, also in words.
func (s *State) whyVacant(m id.Seat) (musterv1.Delivery, string) {
	if s.worlds[m.World] != nil {
		return musterv1.Delivery_DELIVERY_UNKNOWN_PROC, m.String() + " has not joined"
	}
	if old := s.latestEnded(m.World); old != nil {
		return musterv1.Delivery_DELIVERY_ENDED,
			fmt.Sprintf("world %s has ended (%s)", m.World, StatusName(old.Condition.Status))
	}
	return musterv1.Delivery_DELIVERY_UNKNOWN_WORLD, "there is no world " + m.World
}

// Hosts. A host names some worlds when it begins a session, since it may have missed their ends.

// EndOf returns the end of a world that a host asks for; nil if the world lives. Generation 0
// stands for the latest. The end has no status if the state has no record of the world, or if the
// host does not serve the world's team.
func (s *State) EndOf(host *musterv1.ProcRef, r *musterv1.ReservedWorld) *musterv1.WorldEnded {
	hasGeneration := func(rec *musterv1.WorldRecord) bool {
		return r.GetGeneration() == 0 || r.GetGeneration() == rec.Generation
	}
	if w := s.worlds[r.GetWorld()]; w != nil && hasGeneration(w.rec) {
		return nil
	}
	ended := &musterv1.WorldEnded{World: r.GetWorld(), Generation: r.GetGeneration()}
	h := s.hostAt(host.GetRank())
	if h == nil {
		return ended
	}
	for _, rec := range slices.Backward(s.ended) {
		if rec.World == r.GetWorld() && hasGeneration(rec) && h.serves(rec.Team) {
			ended.Generation, ended.Status = rec.Generation, rec.Condition.Status
			ended.BeforeJoin = rec.Ended < host.GetIncarnation() // both are drawn from one counter
			break
		}
	}
	return ended
}

// MayHaveHad reports whether a world lives, and a host serves its team. No other host may learn how
// the world ends.
func (s *State) MayHaveHad(host *musterv1.ProcRef, generation uint64) bool {
	w, h := s.byGeneration[generation], s.hostAt(host.GetRank())
	return w != nil && h != nil && h.serves(w.rec.Team)
}

// Deadlines.

// HasAllowances reports whether some user has an allowance. Its end has no timer, so the leader
// must keep writing entries.
func (s *State) HasAllowances() bool { return s.earliestAllowanceEndMs() != noAllowanceEnds }

// Timers yields every deadline of the state.
func (s *State) Timers() iter.Seq[Timer] {
	return func(yield func(Timer) bool) {
		for slot := range s.Slots() {
			if t, ok := s.MemberTimer(slot); ok && !yield(t) {
				return
			}
			if t, ok := s.DeliveryTimer(slot); ok && !yield(t) {
				return
			}
		}
		s.OtherTimers()(yield)
	}
}

// Observe turns timers whose deadlines have passed into commands for the leader to propose. Apply
// checks the deadlines again. The members in the commands are sorted by seat.
func (s *State) Observe(passed []Timer) (expire *musterv1.Expire, due *musterv1.Due, overdue *musterv1.Undeliverable) {
	expire, due, overdue = &musterv1.Expire{}, &musterv1.Due{}, &musterv1.Undeliverable{}
	for _, t := range passed {
		switch t.Kind {
		case TimerMember:
			expire.Procs = append(expire.Procs, s.recs.at(t.Slot).ref())
		case TimerPlacement:
			due.PlaceFrom = t.ID
		case TimerDrain:
			due.Drains = append(due.Drains, uint32(t.ID))
		case TimerStop:
			due.Stops = append(due.Stops, t.ID)
		case TimerDelivery:
			addressee := s.recs.at(t.Slot).ref()
			oldest := s.pending[id.SeatOf(addressee)][0]
			overdue.Orders = append(overdue.Orders, &musterv1.OverdueOrder{Proc: addressee, Order: oldest.id})
		default:
			worldTimerOf(t.Kind).field.add(s, due, t.ID)
		}
	}
	bySeat := func(a, b *musterv1.ProcRef) int { return id.SeatOf(a).Compare(id.SeatOf(b)) }
	slices.SortFunc(expire.Procs, bySeat)
	slices.SortFunc(overdue.Orders, func(a, b *musterv1.OverdueOrder) int { return bySeat(a.Proc, b.Proc) })
	return expire, due, overdue
}

// EngagesBrake reports whether the leader must check for a mass silence before it proposes a timer
// of this kind. The leader must also delay such a timer while the brake is on.
func (k TimerKind) EngagesBrake() bool {
	if row := worldTimerOf(k); row != nil {
		return row.brake == engagesBrake
	}
	return k == TimerMember || k == TimerDelivery
}

// Agents counts the agents in the slots [from, to), and those that are silent at a time, for the
// mass-expiry brake. An agent is a host, or a supervised member that has had a session. The ranks
// that a host runs are no agents of their own. During a grace, agents may be silent for longer.
func (s *State) Agents(from, to Slot, nowNs int64) (agents, silent uint32) {
	grace := int64(0)
	if nowNs <= s.core.GraceUntilNs {
		grace = s.core.Settings.GetGraceNs()
	}
	for slot := from; slot < min(to, s.Slots()); slot++ {
		rec := s.recs.at(slot)
		isAgent := rec.isAlive() && isSupervised(rec) && !rec.isHosted() && rec.greeted
		if !isAgent {
			continue
		}
		agents++
		if nowNs-s.lastReport.at(slot) > silenceNs(rec.timeouts)+grace {
			silent++
		}
	}
	return agents, silent
}

// silenceNs returns the time without a report after which an agent counts as silent: two intervals,
// or half its lease if that is shorter. Agents that are cut off together sent their last reports
// within one interval, and a lease is at least two intervals. So all of them are silent before the
// first one expires.
func silenceNs(t *musterv1.Timeouts) int64 {
	return min(2*t.GetReportIntervalNs(), t.GetLeaseNs()/2)
}

// ShortestLeaseNs returns the shortest lease of any world and of the settings, in nanoseconds; 0
// before the first TermStart.
func (s *State) ShortestLeaseNs() int64 {
	shortest := s.core.Settings.GetTimeouts().GetLeaseNs()
	for _, w := range s.worldsFrom("") {
		shortest = min(shortest, w.rec.Timeouts.LeaseNs)
	}
	return shortest
}

// Settings. Their table and their ranges are in rules_log_settings.go.

// Settings returns the present settings, which the caller must not change; nil before the first
// TermStart.
func (s *State) Settings() *musterv1.Settings { return s.core.Settings }

// ListSettings returns all settings with their values. s must have timeouts.
func ListSettings(s *musterv1.Settings) []Setting {
	var out []Setting
	for _, t := range settingRows {
		out = append(out, t.read(s))
	}
	return out
}

// KindOfSetting returns the kind of a setting; ok is false if there is no setting of that name.
func KindOfSetting(name string) (kind SettingKind, ok bool) {
	i := slices.IndexFunc(settingRows, func(t settingRow) bool { return t.name == name })
	if i < 0 {
		return 0, false
	}
	return settingRows[i].kind(), true
}

// VersionOfSetting returns the oldest version of the rules that has a setting, and 1 for an unknown
// name.
func VersionOfSetting(name string) uint32 {
	i := slices.IndexFunc(settingRows, func(t settingRow) bool { return t.name == name })
	if i < 0 {
		return 1
	}
	return max(settingRows[i].since, 1)
}

// ApplyChange changes one setting in s, under the newest rules. It returns an error if there is no
// such setting, or the value is of another kind. ValidateSettings checks the ranges.
func ApplyChange(s *musterv1.Settings, c *musterv1.SettingChange) error {
	return applySettingChange(s, c, MachineVersion)
}

// Topology returns the keys of the setting topology, from the widest domain to the narrowest.
func Topology(s *musterv1.Settings) []string {
	if s.GetTopology() == "" {
		return nil
	}
	return strings.Split(s.Topology, ",")
}

// ServerMaxGrace is the max-grace of a new cluster of `muster server`, in nanoseconds.
const ServerMaxGrace = 900 * second
