package fsm

import (
	"iter"

	musterv1 "muster/proto/muster/v1"
)

// Usage is the allocation of a world multiplied by time: GPUs, slots, processors and memory. The
// state sums it up by day in UTC, team and owner, and the sums outlive the worlds (store_teams.go).
// Worlds that take only reserved hosts have no usage.
//
// To charge a world is to record its usage from WorldRecord.ChargedNs up to now. The rules charge a
// world before its places change, when its trouble begins or ends, and when it ends. So between two
// charges a world has one allocation, and is either in trouble or not. The usage of a world in
// trouble also counts as lost.
//
// Readers add the usage that living worlds have had since their last charge. So a world that runs
// for weeks needs no log entries for its usage. That usage is dated backwards from today, so all
// worlds are charged when the date jumps against the cluster clock (keepUsageDates).
//
// The end of this file is about another kind of usage: the memory and processor time that a host
// has measured for one run of a rank.
//
// Scripts: usage.txt and usage_dates.txt.

const (
	millisecond = second / 1000
	// DayMs is the length of a day of Usage.
	DayMs = day / millisecond
	// maxUsageUnixMs is the latest date of any usage. A later wall clock counts as this date.
	maxUsageUnixMs = int64(maxSeed / 1000)

	// MaxUsageTotals and maxUsageDayRows bound the two lists of a UsageResponse.
	MaxUsageTotals, maxUsageDayRows = 5000, 20_000
)

// chargeUsage records the usage of w up to now, and adds it to the totals and the bill of w.
func (s *State) chargeUsage(w *world) {
	now := nonZero(s.core.ClockNs)
	if !s.follows(teamsAreCharged) || w.rec.ChargedNs == now {
		return
	}
	if OnlyReserved(w.rec.Spec) {
		s.chargeBill(w)
		return
	}
	for u := range s.calendar().unchargedUsage(w.rec, w.allocation) {
		if !s.follows(usageHasFourShares) {
			u.CpuMs, u.MemoryGibMs = 0, 0
		}
		s.recordUsage(u)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if s.follows(jobsLeaveHistory) {
			rec.Totals = s.totalsOf(rec, w.allocation)
		}
		s.bookBill(rec.Totals, w)
		rec.ChargedNs = now
	})
}

// maxDateDriftMs is the greatest jump of the date that keepUsageDates ignores, so that an ordinary
// failover does not rewrite every running world.
const maxDateDriftMs = 60_000

// keepUsageDates charges all worlds with hosts if the wall clock has jumped, as after downtime or a
// restore. formerMs is what the wall clock would show without the jump.
func (s *State) keepUsageDates(formerMs int64) {
	presentMs := s.core.WallMs
	formerMs = dateOfUsage(formerMs) // A state file may have any wall clock.
	jumpMs := max(dateOfUsage(presentMs)-formerMs, formerMs-dateOfUsage(presentMs))
	if !s.follows(usageKeepsItsDates) || jumpMs <= maxDateDriftMs {
		return
	}
	s.core.WallMs = formerMs
	for _, w := range s.worldsFrom("") {
		if w.places.Len() == 0 {
			continue
		}
		s.chargeUsage(w)
		if w.allocation.GPUs > 0 { // only GPU hours have dates
			s.chargeKnownAccount(w)
		}
	}
	s.core.WallMs = presentMs
}

// dateOfUsage returns the nearest wall clock for which usage can be recorded.
func dateOfUsage(wallMs int64) int64 { return min(max(wallMs, 0), maxUsageUnixMs) }

// unchargedUsage yields the usage of a world since its last charge, one record for each day, the
// latest first. The cluster clock gives the length of that time, and the wall clock dates its end.
func (c calendar) unchargedUsage(rec *musterv1.WorldRecord, allocation Room) iter.Seq[*musterv1.Usage] {
	return func(yield func(*musterv1.Usage) bool) {
		if rec.ChargedNs == 0 || allocation.Slots == 0 {
			return
		}
		for day, ms := range c.lastDays(c.clockNs/millisecond - rec.ChargedNs/millisecond) {
			if !yield(usageOnDay(rec, allocation, day, ms)) {
				return
			}
		}
	}
}

// lastDays yields the days of a span that ends now, each with its milliseconds, the latest first.
func (c calendar) lastDays(spanMs int64) iter.Seq2[uint32, int64] {
	return func(yield func(uint32, int64) bool) {
		leftMs := min(spanMs, maxUsageDaysKept*DayMs)
		endUnixMs := min(c.wallMs, maxUsageUnixMs)
		for leftMs > 0 {
			lastDay := max(endUnixMs-1, 0) / DayMs // of the last millisecond that is left
			ms := leftMs
			if lastDay > 0 { // day 0 takes all the rest, since there is no earlier day
				ms = min(leftMs, endUnixMs-lastDay*DayMs)
			}
			if !yield(uint32(lastDay), ms) {
				return
			}
			leftMs -= ms
			endUnixMs -= ms
		}
	}
}

// usageOnDay returns the usage of a world that had an allocation for ms milliseconds of a day.
func usageOnDay(rec *musterv1.WorldRecord, allocation Room, day uint32, ms int64) *musterv1.Usage {
	memoryMiB := allocation.Memory >> 20
	u := &musterv1.Usage{
		Day:         day,
		Team:        rec.Team,
		Owner:       rec.Owner,
		GpuMs:       uint64(allocation.GPUs * ms),
		SlotMs:      uint64(allocation.Slots * ms),
		CpuMs:       uint64(allocation.MilliCPUs*ms) / 1000,
		MemoryGibMs: uint64(memoryMiB*ms) >> 10,
	}
	if rec.InTrouble {
		u.LostGpuMs, u.LostSlotMs = u.GpuMs, u.SlotMs
	}
	return u
}

// dayOf returns the Usage.Day of a date.
func dayOf(unixMs int64) uint32 { return uint32(min(max(unixMs, 0), maxUsageUnixMs) / DayMs) }

// The measured usage of a run. The state gets it with the exit. While the program runs, only the
// leader's memory has it.

// MaxProcesses bounds Resources.MaxProcesses. It is the greatest number of processes on Linux.
const MaxProcesses = 1 << 22

// keptUsage returns the usage in an exit, rounded down as the state stores it; nil for none.
func (s *State) keptUsage(reported *musterv1.Exit) *musterv1.RankUsage {
	if !s.follows(exitsKeepUsage) {
		return nil
	}
	return usageNumbersOf(reported).message()
}

// usageNumbers are the peak memory of a run in KiB, and its processor time in milliseconds.
type usageNumbers [2]int64

func usageNumbersOf(exit *musterv1.Exit) usageNumbers {
	u := exit.GetUsage()
	return usageNumbers{int64(u.GetPeakMemoryBytes() >> 10), int64(u.GetCpuNs() / 1e6)}
}

// message converts the numbers back to bytes and nanoseconds. It returns nil if both are 0.
func (n usageNumbers) message() *musterv1.RankUsage {
	if n == (usageNumbers{}) {
		return nil
	}
	return &musterv1.RankUsage{PeakMemoryBytes: uint64(n[0]) << 10, CpuNs: uint64(n[1]) * 1e6}
}
