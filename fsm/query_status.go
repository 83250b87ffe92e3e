package fsm

import (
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

// IsDetached reports whether p is a Detached member under its incarnation.
func (s *State) IsDetached(p *musterv1.ProcRef) bool {
	rec := s.detached[id.SeatOf(p)]
	return rec != nil && rec.incarnation == p.GetIncarnation()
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
