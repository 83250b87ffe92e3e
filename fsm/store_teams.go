package fsm

import (
	"cmp"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// hold counts that w has got more room, or less.
func (s *State) hold(w *world, more Room) {
	w.held = w.held.Plus(more)
	s.owned.Add(w.rec, more)
	team := w.rec.Team
	if s.held[team] = s.held[team].With(w.rec, more); s.held[team] == (Holding{}) {
		delete(s.held, team)
	}
}

// recordUsage adds u to the record of its day, team and owner.
func (s *State) recordUsage(u *musterv1.Usage) {
	i, found := slices.BinarySearchFunc(s.usage, u, compareUsage)
	if found {
		addUsage(u, s.usage[i])
		s.usage[i] = u
	} else {
		isNewDay := s.usageFrom(u.Day) == s.usageFrom(u.Day+1)
		s.usage = slices.Insert(s.usage, i, u)
		if len(s.usage) > maxUsage || isNewDay && s.countUsageDays() > usageDays {
			s.usage = slices.Delete(s.usage, 0, s.usageFrom(s.usage[0].Day+1))
		}
	}
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Usage{Usage: u}})
	s.entry.effects.Pool.Usage = append(s.entry.effects.Pool.Usage, u)
}

func compareUsage(a, b *musterv1.Usage) int {
	return cmp.Or(cmp.Compare(a.Day, b.Day), strings.Compare(a.Team, b.Team), strings.Compare(a.Owner, b.Owner))
}

// addUsage adds the amounts of more to sum.
func addUsage(sum, more *musterv1.Usage) {
	sum.GpuMs += more.GpuMs
	sum.SlotMs += more.SlotMs
	sum.CpuMs += more.CpuMs
	sum.MemoryGibMs += more.MemoryGibMs
	sum.LostGpuMs += more.LostGpuMs
	sum.LostSlotMs += more.LostSlotMs
	sum.SampledGpuMs += more.SampledGpuMs
	sum.BusyGpuMs += more.BusyGpuMs
}
