package forecast

import (
	"cmp"
	"math"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Stay is a period in which a world has all its hosts. A world that is preempted, requeued or
// resized has several.
type Stay struct {
	// Record is that of the rehearsal, for the name, the owner and the team.
	Record *musterv1.WorldRecord
	// Generation is 0 if the world does not exist yet. Job is the generation of its job or array, and
	// for any other world its own.
	Generation, Job uint64
	// Runs is true if the world has these hosts at the time of the snapshot.
	Runs bool
	// EndNs is 0 if the end is unknown.
	StartNs, EndNs int64
	Places         []fsm.PoolPlace
}

// runTimes is the result of fsm.Outline.RunTimes.
type runTimes func(w *musterv1.WorldRecord, ranNs int64) (totalNs int64)

// stays records the stays of a run, and assumes when they end.
type stays struct {
	all []Stay
	// firstOf has the index of the first stay of each existing world, by generation.
	firstOf map[uint64]int
	// These have the first starts of the worlds and jobs that have waited.
	startOf     map[uint64]int64
	startOfName map[string]int64
	// differFromLimits is true if the history has ended a world before its limit would have.
	differFromLimits bool

	number       uint64   // of the snapshot
	runTimes     runTimes // nil for the late run
	stopMarginNs int64
	hasBegun     bool // the worlds of the snapshot have been observed
	tenants      map[uint64]*tenant
}

// tenant is a world that has had hosts.
type tenant struct {
	stay    int   // the index of its present stay, or noStay
	totalNs int64 // how long it runs in all, but for its limit; may be forever
	endNs   int64 // when it completes; 0 unless that is on the agenda
}

const (
	noStay  = -1
	forever = math.MaxInt64
)

func newStays(snapshot *Snapshot, runTimes runTimes, settings *musterv1.Settings) *stays {
	return &stays{
		firstOf:      map[uint64]int{},
		startOf:      map[uint64]int64{},
		startOfName:  map[string]int64{},
		number:       snapshot.number,
		runTimes:     runTimes,
		stopMarginNs: settings.GetStopMarginNs(),
		tenants:      map[uint64]*tenant{},
	}
}

// observe notes the present state of a world, which is zero if it neither has nor wants hosts. If
// the world has a new time at which it completes, observe returns that time, and otherwise 0.
func (s *stays) observe(generation uint64, w fsm.PoolWorld, nowNs int64) (endNs int64) {
	hasHosts := len(w.Places) > 0 && len(w.Vacant) == 0 && w.Record.Spec.GetExec() != nil
	t := s.tenants[generation]
	if t != nil && t.stay != noStay {
		stay := &s.all[t.stay]
		goesOn := hasHosts && stay.Record.PlacedNs == w.Record.PlacedNs && len(stay.Places) == len(w.Places)
		if !goesOn {
			stay.EndNs = nowNs
			t.stay, t.endNs = noStay, 0
		}
	}
	if !hasHosts {
		return 0
	}
	if t == nil {
		t = &tenant{stay: noStay, totalNs: s.totalOf(w.Record, nowNs)}
		s.tenants[generation] = t
		s.noteFirstStay(w.Record, nowNs)
	}
	if t.stay == noStay {
		t.stay = len(s.all)
		s.all = append(s.all, s.newStay(w, nowNs))
	}
	endNs, completes := s.endOf(w, t.totalNs, nowNs)
	s.all[t.stay].EndNs = endNs
	if !completes {
		endNs = 0
	}
	if endNs == t.endNs {
		return 0
	}
	t.endNs = endNs
	return endNs
}

// endsAt reports whether a world is still assumed to complete at a time.
func (s *stays) endsAt(generation uint64, atNs int64) bool {
	return s.tenants[generation].endNs == atNs
}

// exists reports whether the snapshot has a world of the rehearsal. The generation of any other
// world means nothing to the cluster.
func (s *stays) exists(rec *musterv1.WorldRecord) bool { return rec.Created <= s.number }

func jobOf(rec *musterv1.WorldRecord) uint64 {
	return cmp.Or(rec.Replica.GetGeneration(), rec.Generation)
}

// noteFirstStay indexes the stay that a world is about to get.
func (s *stays) noteFirstStay(rec *musterv1.WorldRecord, nowNs int64) {
	if s.exists(rec) {
		s.firstOf[rec.Generation] = len(s.all)
	}
	if !s.hasBegun {
		return
	}
	if s.exists(rec) {
		s.startOf[rec.Generation] = nowNs
	}
	s.startOf[jobOf(rec)] = cmp.Or(s.startOf[jobOf(rec)], nowNs)
	s.startOfName[rec.World] = cmp.Or(s.startOfName[rec.World], nowNs)
}

func (s *stays) newStay(w fsm.PoolWorld, nowNs int64) Stay {
	stay := Stay{Record: w.Record, Job: jobOf(w.Record), Runs: !s.hasBegun, StartNs: nowNs, Places: w.Places}
	if s.exists(w.Record) {
		stay.Generation = w.Record.Generation
	}
	if stay.Runs {
		stay.StartNs = w.Record.PlacedNs
	}
	return stay
}

// ranNs returns how long a world has run, over all its requeues.
func ranNs(rec *musterv1.WorldRecord, nowNs int64) int64 {
	return rec.Totals.GetEarlierRanNs() + fsm.TimeUsed(rec, nowNs)
}

// totalOf returns how long a world runs in all, unless its limit ends it before.
func (s *stays) totalOf(rec *musterv1.WorldRecord, nowNs int64) int64 {
	if s.runTimes == nil {
		return forever
	}
	return cmp.Or(s.runTimes(rec, ranNs(rec, nowNs)), forever)
}

// endOf returns when the present stay of a world ends, or 0 if that is unknown. completes is false
// if the rules act at that time, and requeue the world or give it up.
func (s *stays) endOf(w fsm.PoolWorld, totalNs, nowNs int64) (endNs int64, completes bool) {
	rec := w.Record
	if rec.Stop != 0 {
		if graceEndNs := w.GoneByNs - s.stopMarginNs; graceEndNs > nowNs {
			return graceEndNs, true
		}
		return max(w.StopsByNs, nowNs), false // Its hosts are overdue.
	}
	if rec.RunningSinceNs == 0 {
		return 0, false
	}
	untilDoneNs, untilLimitNs := int64(forever), int64(forever)
	if totalNs != forever {
		untilDoneNs = max(totalNs-ranNs(rec, nowNs), 0)
	}
	if limitNs := rec.Spec.TimeLimitNs; limitNs != 0 {
		untilLimitNs = max(limitNs-fsm.TimeUsed(rec, nowNs), 0)
	}
	isRequeued := rec.Requeues < rec.Spec.RequeueAtLimit
	switch {
	case untilDoneNs < untilLimitNs:
		s.differFromLimits = true
		return nowNs + untilDoneNs, true
	case untilLimitNs == forever:
		return 0, false
	}
	return nowNs + untilLimitNs, !isRequeued
}
