package forecast

import (
	"fmt"
	"runtime/debug"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// Horizon is how far a forecast looks ahead.
const Horizon = 14 * 24 * time.Hour

// IsNear reports whether the forecast of a wait counts as right: it is within a factor of two, or
// within ten minutes, of the actual wait.
func IsNear(forecast, actual time.Duration) bool {
	isWithinFactor := forecast <= 2*actual && actual <= 2*forecast
	return isWithinFactor || (forecast-actual).Abs() <= 10*time.Minute
}

// Snapshot is the input of a forecast. It does not change, and is safe for concurrent use.
type Snapshot struct {
	outline *fsm.Outline
	nowNs   int64
	number  uint64
	earlier *scheduler.Result // may be nil
	err     error             // of Take
}

// After returns a snapshot that continues from the leader's latest plan. Without that plan, a run
// begins like a new leader, which does not know the turns that the plan keeps for some worlds.
func (s *Snapshot) After(plan *scheduler.Result) *Snapshot {
	after := *s
	after.earlier = plan
	return &after
}

// Take returns a snapshot of a state at a time of the cluster clock. The caller holds the state's
// lock for reading. If Take fails, each run of the snapshot returns the error.
func Take(s *fsm.State, nowNs int64) *Snapshot { return TakeWith(s, nowNs, nil) }

// TakeWith is Take for Try. submit is the command that would create a world or a job, with its
// caller. Its environment, secrets and upload are ignored.
func TakeWith(s *fsm.State, nowNs int64, submit *musterv1.Command) (snapshot *Snapshot) {
	snapshot = &Snapshot{nowNs: max(nowNs, s.ClockNs()), number: s.Number()}
	defer keepPanic(&snapshot.err)
	snapshot.outline = s.Outline(withoutContent(submit))
	return snapshot
}

// keepPanic turns a panic into an error, since a leader must outlive a bug in a forecast. It must
// be deferred directly.
func keepPanic(err *error) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("panic in a forecast: %v\n%s", r, debug.Stack())
	}
}

// Times are the two starts of a job, on the cluster clock. 0 means unknown. Shorter run times can
// delay a job, so the late start may be the earlier one.
type Times struct{ ExpectedNs, LateNs int64 }

// Forecast has the starts of the waiting jobs. It does not change.
type Forecast struct {
	// NowNs and Number are the time and the state's number of the snapshot.
	NowNs  int64
	Number uint64
	// Cut is true if a run has used its budget, so that later starts are unknown.
	Cut bool
	// Stays are those of the expected run: first those that have begun, and then by their starts.
	Stays []Stay
	// StaysUntilNs is 0 if Stays is complete. Otherwise it lacks those that begin after this time.
	StaysUntilNs int64

	expected, late *stays
}

// Start returns the start of a waiting world. For a job or an array it returns the first start of
// a part that waits.
func (f *Forecast) Start(generation uint64) Times {
	return Times{ExpectedNs: f.expected.startOf[generation], LateNs: f.late.startOf[generation]}
}

// StartOfPart returns the start of a waiting world, task or replica, which need not have a world
// yet.
func (f *Forecast) StartOfPart(name string) Times {
	return Times{ExpectedNs: f.expected.startOfName[name], LateNs: f.late.startOfName[name]}
}

// Stay returns the first stay of a running or waiting world in the expected run.
func (f *Forecast) Stay(generation uint64) (_ Stay, ok bool) {
	i, ok := f.expected.firstOf[generation]
	if !ok {
		return Stay{}, false
	}
	return f.Stays[i], true
}

// Run makes a forecast. It calls pace, which may be nil, after about each millisecond of work or
// each plan. pace may sleep, and an error from it ends the run.
func Run(snapshot *Snapshot, pace func() error) (_ *Forecast, err error) {
	defer keepPanic(&err)
	expected, late, err := runBoth(snapshot, budgetOfRun, pace, nil)
	if err != nil {
		return nil, err
	}
	f := &Forecast{
		NowNs:    snapshot.nowNs,
		Number:   snapshot.number,
		Cut:      expected.isCut || late.isCut,
		Stays:    expected.stays.all,
		expected: expected.stays,
		late:     late.stays,
	}
	if !expected.isOver && expected.hasWaiting() {
		f.StaysUntilNs = expected.nowNs
	}
	return f, nil
}

// runBoth makes the expected and the late run. It calls atPresent, which may be nil, when the
// expected run has decided all that happens at once.
func runBoth(snapshot *Snapshot, budget work, pace func() error, atPresent func(*run) error) (expected, late *run, _ error) {
	if snapshot.err != nil {
		return nil, nil, snapshot.err
	}
	expected, err := beginRun(snapshot, snapshot.outline.RunTimes(), budget, pace)
	if err == nil && atPresent != nil {
		err = atPresent(expected)
	}
	if err == nil {
		err = expected.finish()
	}
	if err != nil || !expected.stays.differFromLimits {
		return expected, expected, err
	}
	late, err = beginRun(snapshot, nil, budget, pace)
	if err != nil {
		return nil, nil, err
	}
	return expected, late, late.finish()
}
