package fsm

import (
	"cmp"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Status returns a summary of the state, without the pool.
func (s *State) Status() *musterv1.StateStatus {
	return &musterv1.StateStatus{
		ExecutionId: s.core.ExecutionId, Phase: s.core.Phase, Epoch: s.core.Epoch, Number: s.core.Number, ClockNs: s.core.ClockNs,
		Worlds: uint32(len(s.worlds)), Procs: uint32(s.recs.len() - len(s.free) - len(s.pool.hosts)), Unhealthy: s.unhealthy,
		Restoring: s.staged != nil, Settings: s.core.Settings, EndedWorlds: uint32(len(s.ended)), Brake: s.Brake(),
		MachineVersion: s.core.MachineVersion, HeldBackBy: s.heldBackBy(),
	}
}

// PoolStatus returns a summary of the pool. It reads every host.
func (s *State) PoolStatus() *musterv1.PoolStatus {
	p := &musterv1.PoolStatus{WaitingWorlds: uint32(s.pool.waiting.Len())}
	for _, h := range unsorted(nil, s.pool.hosts) {
		switch state := h.rec.Scheduling.GetState(); {
		case !s.hostRecord(h).isAlive():
			p.Lost++
		case state == musterv1.Scheduling_STATE_CORDONED || h.closed == isSetAside:
			p.Cordoned++
		case state == musterv1.Scheduling_STATE_DRAINING:
			p.Draining++
		default:
			p.Open++
			if !h.isReserved() {
				offered := RoomOf(h.rec.Spec).Minus(h.roomOut())
				used := h.used.Minus(Room{Slots: s.usedAllowance(h)}).Min(offered)
				p.Slots, p.UsedSlots = p.Slots+uint64(offered.Slots), p.UsedSlots+uint64(used.Slots)
				p.Gpus, p.UsedGpus = p.Gpus+uint64(offered.GPUs), p.UsedGpus+uint64(used.GPUs)
			}
		}
	}
	return p
}

// heldBackBy returns the nodes that prevent newer rules: another node knows such rules, and they do
// not.
func (s *State) heldBackBy() []string {
	var old []string
	newer := false
	for _, n := range sorted(s.nodes) {
		if n.MachineVersion <= s.core.MachineVersion {
			old = append(old, n.Name)
		} else {
			newer = true
		}
	}
	if !newer {
		return nil
	}
	return old
}

// Present returns the incarnation that holds a seat now, as a member of a world or Detached; 0 if
// the seat is vacant.
func (s *State) Present(p *musterv1.ProcRef) uint64 {
	if rec := s.holder(id.SeatOf(p)); rec != nil {
		return rec.incarnation
	}
	return 0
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

// Members looks up many ranks of one world and role quickly. It is valid until the State changes.
type Members struct {
	s     *State
	ranks *rankTable
}

// Members returns the members of a world that have a role, without Detached ones. An unknown world
// has none.
func (s *State) Members(world string, role musterv1.Role) Members {
	w := s.home(id.Seat{World: world, Role: id.RoleOf(role)})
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
	if alive := m.s.alive[slot]; alive != 0 { // faster than its record
		return alive
	}
	return m.s.recs.at(slot).incarnation
}

// Holder returns the member that has the seat, or the name of a host, that a join asks for; nil if
// it is free.
func (s *State) Holder(j *musterv1.JoinRequest) *musterv1.ProcRef {
	if j.GetRole() == musterv1.Role_ROLE_HOST {
		return s.hostRecord(s.pool.byName[j.GetMachine()]).ref()
	}
	return s.holder(id.Worker(j.GetWorld(), j.GetRank())).ref()
}

// Answered reports whether a client request was applied before, so that a retry only gets its
// answer again.
func (s *State) Answered(meta *musterv1.RequestMeta) bool {
	return s.requests.byID[string(meta.GetId())] != nil
}

// MaxDetached limits the result of DetachedMembers, since its caller holds a lock.
const MaxDetached = 4096

// DetachedMembers returns the first MaxDetached members that follow after in order of (world, role,
// rank); nil starts at the first.
func (s *State) DetachedMembers(after *musterv1.ProcRef) []*musterv1.ProcRef {
	var out []*musterv1.ProcRef
	s.inOrder.Ascend(id.SeatOf(after), func(m id.Seat) bool {
		if after == nil || m != id.SeatOf(after) {
			out = append(out, s.detached[m].ref())
		}
		return len(out) < MaxDetached
	})
	return out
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

// HasNode reports whether a server has registered.
func (s *State) HasNode(serverID string) bool { return s.nodes[serverID] != nil }

// ClusterID returns the cluster's id; empty before the first TermStart.
func (s *State) ClusterID() string { return s.core.ClusterId }

// RestoreEpoch returns the epoch that the last restore began; 0 if there was none. Smaller numbers
// belong to a history that the restore has replaced.
func (s *State) RestoreEpoch() uint64 { return s.core.RestoreEpoch }

// Epoch returns the first number of the present history. A restore begins a new one.
func (s *State) Epoch() uint64 { return s.core.Epoch }

// Number returns the last number drawn.
func (s *State) Number() uint64 { return s.core.Number }

// ClockNs returns the cluster clock in nanoseconds.
func (s *State) ClockNs() int64 { return s.core.ClockNs }

// MachineVersion returns the version of the rules that Apply follows; 0 before the first TermStart.
func (s *State) MachineVersion() uint32 { return s.core.MachineVersion }

// Settings returns the present settings, which the caller must not change; nil before the first
// TermStart.
func (s *State) Settings() *musterv1.Settings { return s.core.Settings }

// BareTermStarts returns the number of leader changes since the last entry with another command.
func (s *State) BareTermStarts() uint32 { return s.core.BareTermStarts }

// Restoring reports whether a restore is in progress.
func (s *State) Restoring() bool { return s.staged != nil }

// Agents counts the agents in the slots [from, to), and those that are silent at a time. An agent
// is a host, or a supervised member that has had a session; the ranks that a host runs count with
// it. During a grace agents may be silent for longer.
func (s *State) Agents(from, to Slot, nowNs int64) (agents, silent uint32) {
	grace := int64(0)
	if nowNs <= s.core.GraceUntilNs {
		grace = s.core.Settings.GetGraceNs()
	}
	for slot := from; slot < min(to, s.Slots()); slot++ {
		rec := s.recs.at(slot)
		if !rec.isAlive() || !isSupervised(rec) || rec.isHosted() || !rec.greeted {
			continue
		}
		agents++
		if nowNs-s.lastReport.at(slot) > silenceNs(rec.timeouts)+grace {
			silent++
		}
	}
	return agents, silent
}

// silenceNs returns how long an agent may not report before it counts as silent: two intervals, or
// half its lease if that is shorter. Agents that are cut off together sent their last reports
// within one interval, and a lease is at least two. So all of them are silent before the first one
// expires.
func silenceNs(t *musterv1.Timeouts) int64 {
	return min(2*t.GetReportIntervalNs(), t.GetLeaseNs()/2)
}

// EngagesBrake reports whether the leader must look for a mass silence before it proposes a timer
// of this kind, and hold the timer back while the brake is on.
func (k TimerKind) EngagesBrake() bool {
	if row := worldTimerOf(k); row != nil {
		return row.brake == engagesBrake
	}
	return k == TimerMember || k == TimerDelivery
}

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
// checks the deadlines again.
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
			p := s.recs.at(t.Slot).ref()
			overdue.Orders = append(overdue.Orders, &musterv1.OverdueOrder{Proc: p, Order: s.pending[id.SeatOf(p)][0].id})
		default:
			worldTimerOf(t.Kind).field.add(s, due, t.ID)
		}
	}
	slices.SortFunc(expire.Procs, func(a, b *musterv1.ProcRef) int { return id.SeatOf(a).Compare(id.SeatOf(b)) })
	slices.SortFunc(overdue.Orders, func(a, b *musterv1.OverdueOrder) int { return id.SeatOf(a.Proc).Compare(id.SeatOf(b.Proc)) })
	return expire, due, overdue
}

// String returns the value as `muster cluster set` accepts it.
func (s Setting) String() string {
	switch {
	case s.Kind == SettingURL && s.Text == "":
		return "none"
	case s.Kind == SettingURL:
		return s.Text
	case s.Kind == SettingList:
		return cmp.Or(s.List, "any")
	case s.Kind == SettingKeys:
		return cmp.Or(s.List, "none")
	case s.Kind == SettingChoice:
		return cmp.Or(s.List, DevicesAll)
	case s.Kind == SettingSwitch:
		return strconv.FormatBool(s.Value == 1)
	case s.Kind == SettingCount:
		return strconv.FormatInt(s.Value, 10)
	case s.Kind == SettingSize:
		return exactSize(s.Value)
	case s.Value == Never:
		return "never"
	}
	return time.Duration(s.Value).String()
}

// ListSettings returns all settings with their values. s must have timeouts.
func ListSettings(s *musterv1.Settings) []Setting {
	var out []Setting
	for _, t := range settings {
		out = append(out, t.of(s))
	}
	return out
}

// KindOfSetting returns the kind of a setting; ok is false if there is no setting of that name.
func KindOfSetting(name string) (kind SettingKind, ok bool) {
	i := slices.IndexFunc(settings, func(t settable) bool { return t.name == name })
	if i < 0 {
		return 0, false
	}
	return settings[i].kind(), true
}

// VersionOfSetting returns the oldest version of the rules that has a setting, and 1 for an unknown
// name.
func VersionOfSetting(name string) uint32 {
	if i := slices.IndexFunc(settings, func(t settable) bool { return t.name == name }); i >= 0 {
		return max(settings[i].since, 1)
	}
	return 1
}

// ApplyChange changes one setting. It returns an error if there is no such setting, or the value is
// of another kind. ValidateSettings checks the ranges.
func ApplyChange(s *musterv1.Settings, c *musterv1.SettingChange) error {
	return applyChange(s, c, MachineVersion)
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

// GrantedGrace returns the grace of a world after its time limit, its preemption or a drain.
func GrantedGrace(w *musterv1.WorldRecord, s *musterv1.Settings) int64 {
	if most, ok := MaxGrace(s); ok && !OnlyReserved(w.Spec) {
		return min(most, w.Timeouts.GetProcTimeoutNs())
	}
	return w.Timeouts.GetProcTimeoutNs()
}

// EndOf returns the end of a world that a host asks for, nil if it lives. Generation 0 stands for
// the latest.
func (s *State) EndOf(host *musterv1.ProcRef, r *musterv1.ReservedWorld) *musterv1.WorldEnded {
	w := s.worlds[r.GetWorld()]
	if w != nil && (r.GetGeneration() == 0 || r.GetGeneration() == w.rec.Generation) {
		return nil
	}
	ended := &musterv1.WorldEnded{World: r.GetWorld(), Generation: r.GetGeneration()}
	for _, rec := range slices.Backward(s.ended) {
		if h := s.hostAt(host.GetRank()); h != nil && h.serves(rec.Team) && rec.World == r.GetWorld() && (r.GetGeneration() == 0 || r.GetGeneration() == rec.Generation) {
			ended.Generation, ended.Status, ended.BeforeJoin = rec.Generation, rec.Condition.Status, rec.Ended < host.GetIncarnation()
			break
		}
	}
	return ended
}

// MayHaveHad reports whether a world lives, and a host serves its team. No other host may learn how
// it ends.
func (s *State) MayHaveHad(host *musterv1.ProcRef, generation uint64) bool {
	w, h := s.byGeneration[generation], s.hostAt(host.GetRank())
	return w != nil && h != nil && h.serves(w.rec.Team)
}
