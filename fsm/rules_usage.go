package fsm

import (
	"cmp"
	"iter"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Usage is recorded when a world's places change, when its trouble begins or ends, and when it
// ends. Readers add what living worlds have used since then. So a world that runs for weeks needs
// no entries for it.

const (
	// DayMs is the length of a day of Usage.
	DayMs = day / millisecond
	// usageDays is the number of days that are kept. Only days with usage count, so a leader with a
	// wrong date does not erase the others.
	usageDays = 400
	// maxUsage bounds the records. Beyond it the oldest day goes earlier.
	maxUsage = 400_000

	// MaxUsageTotals and maxUsageDays bound the rows of an answer.
	MaxUsageTotals, maxUsageDays = 5000, 20_000

	millisecond = second / 1000
)

func dayOf(unixMs int64) uint32 { return uint32(min(max(unixMs, 0), int64(maxSeed/1000)) / DayMs) }

// uncharged yields what a world that holds some room has used since it was last charged, from the
// latest day back.
func (c calendar) uncharged(rec *musterv1.WorldRecord, held Room) iter.Seq[*musterv1.Usage] {
	return func(yield func(*musterv1.Usage) bool) {
		if rec.ChargedNs == 0 || held.Slots == 0 {
			return
		}
		left := min(c.clockNs/millisecond-rec.ChargedNs/millisecond, usageDays*DayMs)
		for end := min(c.wallMs, int64(maxSeed/1000)); left > 0; {
			today, ms := max(end-1, 0)/DayMs, left
			if today > 0 {
				ms = min(left, end-today*DayMs)
			}
			u := &musterv1.Usage{Day: uint32(today), Team: rec.Team, Owner: rec.Owner, GpuMs: uint64(held.GPUs * ms), SlotMs: uint64(held.Slots * ms)}
			u.CpuMs, u.MemoryGibMs = uint64(held.MilliCPUs*ms)/1000, uint64((held.Memory>>20)*ms)>>10
			if rec.InTrouble {
				u.LostGpuMs, u.LostSlotMs = u.GpuMs, u.SlotMs
			}
			if !yield(u) {
				return
			}
			left, end = left-ms, end-ms
		}
	}
}

// charge records the usage of w up to now.
func (s *State) charge(w *world) {
	now := nonZero(s.core.ClockNs)
	if !s.follows(teamsAreCharged) || OnlyReserved(w.rec.Spec) || w.rec.ChargedNs == now {
		return
	}
	for u := range s.calendar().uncharged(w.rec, w.held) {
		if !s.follows(usageHasFourShares) {
			u.CpuMs, u.MemoryGibMs = 0, 0
		}
		s.recordUsage(u)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if s.follows(jobsLeaveHistory) {
			rec.Totals = s.totalsOf(rec, w.held)
		}
		rec.ChargedNs = now
	})
}

// usageFrom returns the index of the first record from a day on.
func (s *State) usageFrom(day uint32) int {
	i, _ := slices.BinarySearchFunc(s.usage, day, func(u *musterv1.Usage, day uint32) int { return cmp.Compare(u.Day, day) })
	return i
}

func (s *State) countUsageDays() (days int) {
	for i := 0; i < len(s.usage); i = s.usageFrom(s.usage[i].Day + 1) {
		days++
	}
	return days
}

// checkUsageRecord checks a record that is loaded.
func (s *State) checkUsageRecord(u *musterv1.Usage) error {
	if len(s.usage) == maxUsage || int64(u.Day) > int64(maxSeed/1000)/DayMs || !fits(u, 2*MaxName) {
		return errBounds
	}
	return nil
}

// The state has the usage of a run only after its end. Until then the leader's memory has it.

// MaxProcesses bounds Resources.MaxProcesses. It is the most that Linux has.
const MaxProcesses = 1 << 22

// usageNumbers are the peak of a run in KiB, and its processor time in milliseconds.
type usageNumbers [2]int64

func usageNumbersOf(exit *musterv1.Exit) usageNumbers {
	u := exit.GetUsage()
	return usageNumbers{int64(u.GetPeakMemoryBytes() >> 10), int64(u.GetCpuNs() / 1e6)}
}

// message returns nil if both numbers are 0.
func (n usageNumbers) message() *musterv1.RankUsage {
	if n == (usageNumbers{}) {
		return nil
	}
	return &musterv1.RankUsage{PeakMemoryBytes: uint64(n[0]) << 10, CpuNs: uint64(n[1]) * 1e6}
}

// keptUsage returns what the state stores of the usage in an exit.
func (s *State) keptUsage(reported *musterv1.Exit) *musterv1.RankUsage {
	if !s.follows(exitsKeepUsage) {
		return nil
	}
	return usageNumbersOf(reported).message()
}
