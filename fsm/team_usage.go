package fsm

import (
	"cmp"
	"iter"
	"slices"
	"strings"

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

// RecordedUsage returns the records from a day on, without what is not charged yet.
func (s *State) RecordedUsage(day uint32) []*musterv1.Usage {
	return slices.Clone(s.usage[s.usageFrom(day):])
}

// UsageReport is the usage as of one number. It refers to records, which never change, so a reader
// can release its lock before it builds the Answer.
type UsageReport struct {
	rights   Rights
	team     string
	from     uint32
	number   uint64
	calendar calendar
	recorded []*musterv1.Usage
	holders  []holder
}

type holder struct {
	rec  *musterv1.WorldRecord
	held Room
}

// Usage collects the usage that a request asks for.
func (s *State) Usage(r Rights, q *musterv1.UsageRequest) *UsageReport {
	from := dayOf(q.GetSinceUnixMs())
	u := &UsageReport{rights: r, team: q.GetTeam(), from: from, number: s.core.Number, calendar: s.calendar(), recorded: s.RecordedUsage(from)}
	for _, w := range unsorted(nil, s.worlds) {
		if w.held.Slots > 0 {
			u.holders = append(u.holders, holder{w.rec, w.held})
		}
	}
	return u
}

// Answer builds the message.
func (u *UsageReport) Answer() *musterv1.UsageResponse {
	type key struct {
		day         uint32
		team, owner string
	}
	totals, days := map[key]*musterv1.Usage{}, map[key]*musterv1.Usage{}
	addTo := func(sums map[key]*musterv1.Usage, k key, one *musterv1.Usage) {
		if sums[k] == nil {
			sums[k] = &musterv1.Usage{Day: k.day, Team: k.team, Owner: k.owner}
		}
		addUsage(sums[k], one)
	}
	add := func(one *musterv1.Usage) {
		if one.Day >= u.from && u.rights.covers(one.Team) && (u.team == "" || u.team == one.Team) {
			addTo(totals, key{team: one.Team, owner: one.Owner}, one)
			addTo(days, key{day: one.Day, team: one.Team}, one)
		}
	}
	for _, one := range u.recorded {
		add(one)
	}
	for _, h := range u.holders {
		for one := range u.calendar.uncharged(h.rec, h.held) {
			add(one)
		}
	}
	r := &musterv1.UsageResponse{Number: u.number, Totals: unsorted(nil, totals), Days: unsorted(nil, days)}
	slices.SortFunc(r.Totals, compareUsage)
	slices.SortFunc(r.Days, compareUsage)
	r.Truncated = len(r.Totals) > MaxUsageTotals || len(r.Days) > maxUsageDays
	r.Totals, r.Days = r.Totals[:min(len(r.Totals), MaxUsageTotals)], r.Days[max(len(r.Days)-maxUsageDays, 0):]
	return r
}
