package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A world sums up what it has used over all its attempts, and adds that to its job when it ends.
// Records from older rules have no totals, so theirs begin with an estimate.

// maxHostBytes bounds the names in Totals.hosts.
const maxHostBytes = 2048

// newTotals returns the totals of a world or job that is submitted now.
func (s *State) newTotals() *musterv1.Totals {
	if !s.follows(jobsLeaveHistory) {
		return nil
	}
	return &musterv1.Totals{SubmittedUnixMs: s.entry.wallMs}
}

// totalsOf returns a copy of the totals of a world that holds some room, up to now.
func (s *State) totalsOf(rec *musterv1.WorldRecord, held Room) *musterv1.Totals {
	unixMs := func(ns int64) int64 { return rec.Condition.SinceUnixMs + (ns-rec.Condition.SinceNs)/millisecond }
	t := proto.CloneOf(rec.Totals)
	if t == nil {
		t = &musterv1.Totals{SubmittedUnixMs: unixMs(min(rec.AttemptSinceNs, cmp.Or(rec.PlacedNs, maxClock)))}
	}
	if t.StartedUnixMs == 0 && rec.PlacedNs != 0 {
		t.StartedUnixMs = max(unixMs(rec.PlacedNs), t.SubmittedUnixMs)
	}
	for u := range s.calendar().uncharged(rec, held) {
		t.GpuMs += u.GpuMs
	}
	t.Restarts, t.Gpus = max(rec.Attempt, 1+rec.Requeues)-1-rec.Requeues, max(t.Gpus, uint32(held.GPUs))
	return t
}

// totalsWithHosts is totalsOf with the hosts of a living world.
func (s *State) totalsWithHosts(w *world) *musterv1.Totals {
	t := s.totalsOf(w.rec, w.held)
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		addHostName(t, s.hostAt(p.Host).name)
		return !t.MoreHosts
	})
	return t
}

func addHostName(t *musterv1.Totals, name string) {
	i, found := slices.BinarySearch(t.Hosts, name)
	if found || t.MoreHosts {
		return
	}
	if t.MoreHosts = hostBytes(t.Hosts)+hostBytes([]string{name}) > maxHostBytes; !t.MoreHosts {
		t.Hosts = slices.Insert(t.Hosts, i, name)
	}
}

// hostBytes returns an upper bound of the encoded size of names.
func hostBytes(names []string) (n int) {
	for _, name := range names {
		n += len(name) + 3
	}
	return n
}

// notePeak keeps the memory of a run that has ended, since the next attempt replaces its exit.
func (s *State) notePeak(w *world, usage *musterv1.RankUsage) {
	if s.follows(jobsLeaveHistory) && usage.GetPeakMemoryBytes() > w.rec.Totals.GetPeakMemoryBytes() {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.Totals = s.totalsOf(rec, Room{})
			rec.Totals.PeakMemoryBytes = usage.PeakMemoryBytes
		})
	}
}

// keepRunTime keeps the time that a world has run, which a requeue is about to reset.
func (s *State) keepRunTime(rec *musterv1.WorldRecord) {
	rec.Totals = s.totalsOf(rec, Room{})
	rec.Totals.EarlierRanNs += TimeUsed(rec, s.core.ClockNs)
}

// runTime returns how long a world has run, over all its requeues.
func (s *State) runTime(rec *musterv1.WorldRecord) int64 {
	return rec.Totals.GetEarlierRanNs() + TimeUsed(rec, s.core.ClockNs)
}

// closeTotals returns the totals of a world that ends now, and adds them to those of its job.
func (s *State) closeTotals(w *world) *musterv1.Totals {
	if !s.follows(jobsLeaveHistory) {
		return nil
	}
	t := s.totalsWithHosts(w)
	if machine := w.rec.FirstCause.GetMachine(); machine != "" { // it may have lost that host
		addHostName(t, machine)
	}
	if r, _ := s.roleOf(w.rec); r != nil {
		sum := r.job.totals()
		r.job.addTotals(sum, t, s.runTime(w.rec))
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.Totals = sum })
	}
	return t
}

// totals returns a copy of the totals of the ended worlds of j.
func (j *job) totals() *musterv1.Totals {
	return cmp.Or(proto.CloneOf(j.rec.Totals), &musterv1.Totals{SubmittedUnixMs: j.rec.Condition.SinceUnixMs})
}

// addTotals adds the totals of a world of j to sum.
func (j *job) addTotals(sum, t *musterv1.Totals, ranNs int64) {
	sum.SubmittedUnixMs = min(sum.SubmittedUnixMs, t.SubmittedUnixMs)
	if t.StartedUnixMs != 0 {
		sum.StartedUnixMs = min(cmp.Or(sum.StartedUnixMs, t.StartedUnixMs), t.StartedUnixMs)
	}
	sum.GpuMs += t.GpuMs
	sum.PeakMemoryBytes = max(sum.PeakMemoryBytes, t.PeakMemoryBytes)
	if j.isArray() {
		sum.Restarts += t.Restarts
	} else { // a replica continues the attempts and the time of the previous one
		sum.Restarts, sum.EarlierRanNs = max(sum.Restarts, t.Restarts), max(sum.EarlierRanNs, ranNs)
	}
	for _, name := range t.Hosts {
		addHostName(sum, name)
	}
	sum.MoreHosts = sum.MoreHosts || t.MoreHosts
}

// reopenTotals keeps the time between the end of an array and its retry from counting as run time.
func (s *State) reopenTotals(rec *musterv1.JobRecord) {
	if rec.Ended != 0 && rec.Totals.GetStartedUnixMs() != 0 {
		rec.Totals.IdleMs += s.entry.wallMs - rec.Condition.SinceUnixMs
	}
}

// fitsTotals checks totals, which may be nil, so that they still fit when they have grown.
func fitsTotals(t *musterv1.Totals) bool {
	return hostBytes(t.GetHosts()) <= maxHostBytes && len(t.ProtoReflect().GetUnknown()) <= MaxName
}
