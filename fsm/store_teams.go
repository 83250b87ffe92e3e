package fsm

import (
	"cmp"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// The state has three things for teams. rules_pool_teams.go and rules_pool_usage.go explain them.
//
//   - The limits are one record for each team that has any.
//   - The allocations of worlds, teams and owners are sums over the places. They are derived, so
//     they are neither saved nor hashed. A team or owner whose allocation is zero has no entry.
//   - The usage is one record for each day, team and owner, in that order. When the table outgrows
//     a bound, all records of its oldest day are dropped.

// putTeam stores the limits of a team.
func (s *State) putTeam(rec *musterv1.TeamRecord) {
	s.teams.Set(rec.Team, rec)
	s.allowanceEndMs = 0
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Team{Team: rec}})
}

// dropTeam removes the limits of a team. rec is the stored record.
func (s *State) dropTeam(rec *musterv1.TeamRecord) {
	s.teams.Delete(rec.Team)
	s.allowanceEndMs = 0
	s.entry.digest.dropped("team", rec)
}

// addTeamAllocation adds room to the allocations of w, of its owner and of its team. delta is
// negative if w has given up a place.
func (s *State) addTeamAllocation(w *world, delta Room) {
	w.allocation = w.allocation.Plus(delta)
	s.owned.Add(w.rec, delta)
	team := w.rec.Team
	s.allocationByTeam[team] = s.allocationByTeam[team].With(w.rec, delta)
	if s.allocationByTeam[team] == (Holding{}) {
		delete(s.allocationByTeam, team)
	}
}

const (
	// maxUsageDaysKept bounds the days in the table of usage. Only days with usage count, so a leader
	// with a wrong date does not erase the others.
	maxUsageDaysKept = 400
	// maxUsageRecords bounds the records in that table.
	maxUsageRecords = 400_000
)

// recordUsage adds u to the record of its day, team and owner. Stored records never change, so u
// receives the sum and becomes the new record.
func (s *State) recordUsage(u *musterv1.Usage) {
	i, found := slices.BinarySearchFunc(s.usage, u, compareUsage)
	if found {
		addUsage(u, s.usage[i])
		s.usage[i] = u
	} else {
		s.insertUsage(i, u)
	}
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Usage{Usage: u}})
	s.entry.effects.Pool.Usage = append(s.entry.effects.Pool.Usage, u)
}

// insertUsage inserts a record at index i, and drops the oldest day if the table gets too large.
func (s *State) insertUsage(i int, u *musterv1.Usage) {
	isNewDay := s.usageIndexFrom(u.Day) == s.usageIndexFrom(u.Day+1)
	s.usage = slices.Insert(s.usage, i, u)
	hasTooManyDays := isNewDay && s.countUsageDays() > maxUsageDaysKept
	if hasTooManyDays || len(s.usage) > maxUsageRecords {
		oldestDay := s.usage[0].Day
		s.usage = slices.Delete(s.usage, 0, s.usageIndexFrom(oldestDay+1))
	}
}

// compareUsage orders records by day, team and owner.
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
	sum.GpuAccount = addAccounts(sum.GpuAccount, more.GpuAccount)
}

// usageIndexFrom returns the index of the first record of a day or of a later one; the length of
// the table if there is none.
func (s *State) usageIndexFrom(day uint32) int {
	compareDay := func(u *musterv1.Usage, day uint32) int { return cmp.Compare(u.Day, day) }
	i, _ := slices.BinarySearchFunc(s.usage, day, compareDay)
	return i
}

// countUsageDays returns the number of days that have records.
func (s *State) countUsageDays() (days int) {
	for i := 0; i < len(s.usage); i = s.usageIndexFrom(s.usage[i].Day + 1) {
		days++
	}
	return days
}

// checkUsageRecord returns an error if a record from a file is out of bounds, or the table is full.
func (s *State) checkUsageRecord(u *musterv1.Usage) error {
	if len(s.usage) == maxUsageRecords || int64(u.Day) > maxUsageUnixMs/DayMs || !fits(u, 2*MaxName) {
		return errBounds
	}
	return nil
}
