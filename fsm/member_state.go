package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Slot is the index of a member in this State's tables. Slots differ between replicas and never
// enter the log.
type Slot uint32

// home returns the world of a seat, or for a host the pool; nil if there is no such world.
func (s *State) home(m id.Seat) *world {
	switch {
	case m.Role != musterv1.Role_ROLE_HOST:
		return s.worlds[m.World]
	case m.World == "":
		return s.pool.members
	}
	return nil
}

// lookup returns a proc or a host; nil if its seat is vacant.
func (s *State) lookup(m id.Seat) (Slot, *record) {
	w := s.home(m)
	if w == nil {
		return 0, nil
	}
	slot, ok := w.members.at(m.Rank)
	if !ok {
		return 0, nil
	}
	return slot, s.recs.at(slot)
}

// putMember stores the record of a member, and the time of its last report.
func (s *State) putMember(w *world, rec *record, lastReport int64) Slot {
	if hasBegun(rec) && !rec.isAlive() && rec.extras().sinceMs == 0 {
		rec.setSince(s.entry.wallMs)
	}
	slot, before := s.storeMember(w, rec, lastReport)
	s.touch(w)
	if hasMoved(before, rec) {
		s.moved(rec)
	}
	s.entry.digest.member(rec)
	return slot
}

// storeMember is the part of putMember that loading needs, too.
func (s *State) storeMember(w *world, rec *record, lastReport int64) (slot Slot, before *record) {
	slot, present := w.members.at(rec.rank)
	switch {
	case present:
		before = s.recs.at(slot)
		s.count(w, before, -1)
	case len(s.free) > 0:
		slot = s.free[len(s.free)-1]
		s.free = s.free[:len(s.free)-1]
	default:
		slot = s.recs.add(nil)
		s.lastReport.add(0)
		s.alive = append(s.alive, 0)
	}
	w.members.set(rec.rank, slot)
	s.recs.set(slot, rec)
	s.lastReport.set(slot, lastReport)
	s.alive[slot] = aliveIncarnation(rec)
	s.count(w, rec, +1)
	return slot, before
}

// replaceMember stores the new record of the member in a slot.
func (s *State) replaceMember(w *world, slot Slot, rec *record) {
	s.putMember(w, rec, s.lastReport.at(slot))
}

// dropMember removes a member.
func (s *State) dropMember(w *world, slot Slot) {
	rec := s.recs.at(slot)
	m := rec.seat()
	s.touch(w)
	s.count(w, rec, -1)
	w.members.drop(m.Rank)
	s.recs.set(slot, nil)
	s.lastReport.set(slot, 0)
	s.alive[slot] = 0
	s.free = append(s.free, slot)
	s.setPending(m, nil)
	s.cancelSpawn(w, rec)
	s.moved(rec)
	s.entry.digest.dropped("proc", rec.ref())
}

// count adds a member to the counts of its world, or removes it. by is +1 or -1.
func (s *State) count(w *world, rec *record, by int) {
	add := func(n *uint32, yes bool) {
		if yes {
			*n = uint32(int(*n) + by)
		}
	}
	healthy := isHealthy(rec)
	add(&w.failed, rec.role() == musterv1.Role_ROLE_WORKER && rec.health == musterv1.Health_HEALTH_FAILED)
	add(&w.lost, rec.isHosted() && isLost(rec))
	add(&w.hostless, rec.isHosted() && isLost(rec) && !rec.claimed)
	if rec.isAlive() {
		add(&w.alive.all, true)
		add(&w.alive.started, rec.assigned() == musterv1.Assignment_STATE_STARTED)
		add(&w.alive.withFailedActors, !healthy)
	}
	add(&w.supervised, isSupervised(rec))
	if isSupervised(rec) && !healthy {
		add(&s.unhealthy, true)
		if by > 0 {
			w.unhealthy.Insert(rec.rank)
		} else {
			w.unhealthy.Delete(rec.rank)
		}
	}
	if countsForLive(rec) {
		add(&w.joined, true)
		add(&w.healthy, healthy)
		add(&w.completed, rec.health == musterv1.Health_HEALTH_COMPLETED)
	}
}

// countsForLive reports whether a member is one of the workers that a world wants.
func countsForLive(rec *record) bool {
	return rec.role() == musterv1.Role_ROLE_WORKER && rec.mode() == musterv1.Mode_MODE_MANAGED_BY_SYSTEM && hasBegun(rec)
}

func isSupervised(rec *record) bool {
	return rec.mode() != musterv1.Mode_MODE_DETACHED && hasBegun(rec)
}

// hasBegun reports whether a rank was started. Until then it has no health.
func hasBegun(rec *record) bool { return rec.health != musterv1.Health_HEALTH_UNSPECIFIED }

// hasLease reports whether a member must report to stay alive. The host of a rank reports for it,
// unless its program has joined by itself.
func hasLease(rec *record) bool { return isSupervised(rec) && (!rec.isHosted() || rec.claimed) }

// isHealthy reports whether a member is Alive without failed actors, or Completed.
func isHealthy(rec *record) bool {
	return rec.health == musterv1.Health_HEALTH_ALIVE && rec.failedActorCount() == 0 ||
		rec.health == musterv1.Health_HEALTH_COMPLETED
}
