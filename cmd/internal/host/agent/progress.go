package agent

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A program writes its step and its phase to a file, which the monitor polls. A run has stalled
// when it has been silent for its limit. The first line that applies gives that limit:
//
//	condition                            limit
//	the host cannot store reports        none; see progress_probe.go, also for the time afterwards
//	the file is unreadable               none
//	the end of the start would not show  none; see collectives.go
//	only collectives are signs of life   see collectives.go
//	the hang policy names the phase      the limit of that phase
//	the phase is phaseStart              none
//	the policy has a fixed time          that time
//	the policy is automatic (negative)   autoLimit of the slowest step; none until one was measured
//
// For example, with an automatic policy a slowest step of 2 s gives 30 s, and one of 20 s gives
// 100 s. A run has no limit without a policy, or while its kind owes no progress.
//
// Ranks wait for each other, so one hung rank silences all. The agent reports only one run of each
// world, the origin: see stall.go.

const (
	// pollInterval is how often the agent reads the progress of programs, and idlePollInterval while
	// no program reports progress.
	pollInterval     = 250 * time.Millisecond
	idlePollInterval = time.Second
	// longestPollPause is the longest time between two polls. If more has passed, the machine or the
	// agent was suspended, which does not count as silence of the programs.
	longestPollPause = 5 * time.Second
	// stepWindow is the least time over which the time of a step is measured. It is much longer than
	// pollInterval, which bounds the error of the measurement.
	stepWindow = 5 * time.Second
	// An automatic limit is autoFactor times the slowest step, and at least leastAuto.
	autoFactor = 5
	leastAuto  = 30 * time.Second
	// phaseStart is the phase of a program until it reports something.
	phaseStart = "start"
)

// progress is how far a program has come. It belongs to its run.
type progress struct {
	machine machine.Machine // the machine that holds the progress file

	path  string // of the file that the program writes
	step  uint64
	phase string
	since time.Time // when step or phase changed
	stall *musterv1.Stall

	began   time.Time // when the agent started or adopted the program
	wrote   bool      // the program has written to the file at least once
	stepped bool      // the program has reported a step
	overdue bool      // it has reported no step for longer than a step may take
	ended   bool      // the program has ended

	saves   saves
	times   runTimes
	signs   signs
	storage storage

	file       fileWatch
	partial    string // the file's half-written last line
	doubted    bool   // the file could not be read last time
	unreadable string // why it could not be read twice in a row; empty if it can
	logged     bool   // the agent has logged such a reason

	slowest  time.Duration // the longest time between two steps that it reported
	stepTime time.Duration // the mean time of a step in the last complete window
	fromStep uint64        // the step with which the present window began
	from     time.Time     // when that step was reported
}

// update reads the progress and the saves of a program, and reports whether either has changed.
func (r *run) update(now time.Time) bool {
	p := &r.progress
	wasSaving := p.phase == client.PhaseSave
	progressed := r.readProgress(now)
	hasLeftSave := wasSaving && p.phase != client.PhaseSave
	hasSaved := p.saves.update(p.machine, p.path, hasLeftSave, now)
	if hasSaved {
		p.since = now
		p.stall = nil
		progressed = true
	}
	if progressed {
		p.storage.lastSign = now
		p.storage.lost = p.storage.problem != "" // while the disk fails, a later report may be lost
	}
	return progressed
}

// readProgress returns whether the progress file has changed. It also counts that the file becomes
// unreadable or readable again, and that a half-written line changes.
func (r *run) readProgress(now time.Time) bool {
	p := &r.progress
	if p.began.IsZero() {
		p.began = p.since
	}
	report, problem, ok := r.readFile()
	if !ok {
		return false
	}
	step, phase, unreadable := p.step, p.phase, ""
	if report.HasStep {
		step = report.Step
	}
	if report.HasStep || report.Phase != "" {
		phase = report.Phase
	}
	if problem != "" && p.doubted { // the first time, the program may be in the middle of a write
		unreadable = cmp.Or(p.unreadable, problem)
	}
	isWriting := report.Partial != "" && report.Partial != p.partial
	p.wrote = true
	p.doubted = problem != ""
	p.partial = report.Partial
	if step == p.step && phase == p.phase && unreadable == p.unreadable && !isWriting {
		return false
	}
	p.measure(now, step, phase)
	p.step = step
	p.phase = phase
	p.unreadable = unreadable
	p.since = now
	p.stall = nil
	p.stepped = p.stepped || step > 0 || phase == "" // the SDKs write "0 load" before the first step
	p.overdue = p.overdue && !p.stepped && unreadable == ""
	return true
}

// becomesOverdue returns true once, when the program has reported no step since its start for as
// long as a step may take. That is only a warning, since loading a checkpoint can take long.
func (p *progress) becomesOverdue(hang *musterv1.HangPolicy, now time.Time) bool {
	after := time.Duration(hang.GetAfterNs())
	if after < 0 { // the policy is automatic
		after = leastAuto
	}
	isUnderWay := p.stepped || p.signs.haveCome()
	mayHaveReported := p.doubted || p.storage.lost || p.startsUnseen()
	isLate := after != 0 && now.Sub(p.began) >= after
	if p.overdue || isUnderWay || mayHaveReported || !isLate {
		return false
	}
	p.overdue = true
	return true
}

// measure updates the slowest and the mean time of a step. Only the empty phase counts as stepping.
func (p *progress) measure(now time.Time, step uint64, phase string) {
	didSteps := p.phase == "" && step > p.step && !p.storage.lost
	if didSteps {
		p.slowest = max(p.slowest, now.Sub(p.since))
	}
	took := now.Sub(p.from)
	if didSteps && took >= stepWindow {
		p.stepTime = took / time.Duration(step-p.fromStep)
	}
	if !didSteps || took >= stepWindow || phase != "" {
		p.from, p.fromStep = now, step
	}
}

// limit returns how long the program may make no progress; 0 = any time.
func (p *progress) limit(hang *musterv1.HangPolicy) time.Duration {
	if p.storage.problem != "" {
		return 0
	}
	return p.limitIfStored(hang)
}

// limitIfStored returns the limit, assuming that the host can store reports now. If an earlier
// report may have been lost, the phase is unknown, so the longest limit applies.
func (p *progress) limitIfStored(hang *musterv1.HangPolicy) time.Duration {
	limit := p.limitOfPhase(hang)
	if limit == 0 || !p.storage.lost {
		return limit
	}
	stepLimit := time.Duration(hang.GetAfterNs())
	if stepLimit < 0 && p.slowest > 0 {
		stepLimit = autoLimit(p.slowest)
	}
	if stepLimit <= 0 {
		return 0 // the lost report may have begun a step, which has no limit
	}
	return longestLimit(hang, max(limit, stepLimit))
}

// limitOfPhase is the limit that follows from the last report.
func (p *progress) limitOfPhase(hang *musterv1.HangPolicy) time.Duration {
	if p.unreadable != "" {
		return 0 // the unreadable text may name a long phase
	}
	if p.startsUnseen() {
		return 0
	}
	if !p.wrote && p.signs.haveCome() {
		return p.limitOfCollectives(hang)
	}
	for _, limit := range hang.GetPhases() {
		if limit.GetPhase() == p.phase {
			return time.Duration(limit.GetAfterNs())
		}
	}
	switch after := time.Duration(hang.GetAfterNs()); {
	case p.phase == phaseStart:
		return 0
	case after >= 0:
		return after
	case p.slowest == 0:
		return 0 // the first step may take any time: some programs compile in it
	default:
		return autoLimit(p.slowest)
	}
}

func autoLimit(slowest time.Duration) time.Duration { return max(autoFactor*slowest, leastAuto) }

// monitor follows the progress of all programs of an agent, and finds out which one holds up the
// others of its world.
type monitor struct {
	mu     sync.Mutex
	last   time.Time // of the latest poll
	worlds map[machine.Generation]*hang
}

// rankLogger returns a logger that names a rank and its world.
type rankLogger func(*client.Rank) hclog.Logger

// hang is what a monitor knows of the ranks of one world on this host.
type hang struct {
	runs []*run
	// searching is true while the monitor looks for the rank that holds up the others. origin is that
	// rank once the cluster was told.
	searching bool
	origin    *run
	// resumed is when origin made progress again. The others waited for it, so their time begins anew.
	resumed time.Time
}

// followProgress reports the progress of programs until ctx ends.
func (a *Agent) followProgress(ctx context.Context) {
	m := &a.monitor
	locks := newDirLocks(a.cfg.State)
	defer locks.release()
	search := func(w *hang) {
		a.running.Go(func() { m.findOrigin(ctx, w) })
	}
	for pause := idlePollInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = idlePollInterval
		runs := a.all()
		isActive := m.poll(runs, time.Now(), a.logOf, search)
		if isActive {
			pause = pollInterval
		}
		m.mu.Lock()
		locks.renew(runs, time.Now())
		m.mu.Unlock()
	}
}

// poll reads the progress of runs, and calls search for each world with a rank that has stalled. It
// returns whether any program reports progress or has to.
func (m *monitor) poll(runs []*run, now time.Time, logOf rankLogger, search func(*hang)) (active bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	elapsed := now.Sub(m.last)
	if m.last.IsZero() {
		elapsed = 0
	}
	m.last = now
	for _, w := range m.worlds {
		w.runs = w.runs[:0]
	}
	for _, one := range runs {
		if m.worlds[one.of] == nil {
			m.worlds[one.of] = &hang{}
		}
		w := m.worlds[one.of]
		w.runs = append(w.runs, one)
		var excused time.Duration
		if elapsed >= longestPollPause || one.isPaused() {
			excused = elapsed
		}
		progressed := one.follow(now, excused, logOf)
		if progressed && w.origin == one {
			w.resume(now)
		}
		active = active || one.needsFrequentPolls()
	}
	for of, w := range m.worlds {
		if len(w.runs) == 0 {
			delete(m.worlds, of)
			continue
		}
		w.checkStall(now, search)
	}
	return active
}

// needsFrequentPolls reports whether a program reports progress or has to.
func (r *run) needsFrequentPolls() bool {
	return r.progress.wrote || r.progress.file.pending != nil || r.rank.Order.GetHang() != nil || r.collectives != nil
}

// resume forgets the origin of a stall, and restarts the time of the ranks that waited for it.
func (w *hang) resume(now time.Time) {
	w.origin = nil
	w.resumed = now
}

// checkStall calls search when a rank of the world has stalled, and withdraws the report of a stall
// that is over. monitor.mu must be held.
func (w *hang) checkStall(now time.Time, search func(*hang)) {
	if w.origin != nil && !slices.Contains(w.runs, w.origin) { // its run has ended
		w.resume(now)
	}
	stalled := slices.ContainsFunc(w.runs, func(one *run) bool { return w.hasUsed(wholeLimit, one, now) })
	if !stalled && w.origin != nil {
		w.origin.progress.stall = nil
		w.origin.reportProgress()
		w.origin = nil
	}
	if stalled && w.origin == nil && !w.searching {
		w.searching = true
		search(w)
	}
}

// follow reads the progress of a program, reports any change, and returns whether the program has
// made progress. It also logs warnings. paused is how long the agent was suspended, which does not
// count as silence.
func (r *run) follow(now time.Time, paused time.Duration, logOf rankLogger) (progressed bool) {
	p := &r.progress
	p.since = p.since.Add(paused)
	if !p.began.IsZero() {
		p.began = p.began.Add(paused)
	}
	p.storage.lastSign = p.storage.lastSign.Add(paused)
	if p.signs.haveCome() {
		p.signs.last = p.signs.last.Add(paused)
	}
	progressed = r.update(now)
	r.followDuty(now)
	isAlive := r.followCollectives(now)
	storageChanged := p.followStorage(r.hangPolicy(), now)
	r.endIfExcuseIsOver(now) // a failing disk excuses silence only for a limited time
	overdue := p.becomesOverdue(r.hangPolicy(), now)
	if progressed || overdue || storageChanged {
		r.reportProgress()
	}
	if overdue {
		logOf(r.rank).Info("rank has reported no step since its start; start= in --hang-after limits that time")
	}
	if p.storage.problem != "" && !p.storage.logged {
		p.storage.logged = true
		logOf(r.rank).Warn("rank cannot report its progress, so no hang is detected", "problem", p.storage.problem)
	}
	if p.unreadable != "" && !p.logged {
		p.logged = true
		logOf(r.rank).Warn("rank has an unreadable progress file; write STEP, STEP PHASE or PHASE to it", "problem", p.unreadable)
	}
	return progressed || isAlive
}

// A run has stalled after its wholeLimit. After halfLimit it may be the origin of another's stall.
const wholeLimit, halfLimit = 1.0, 0.5

// hasUsed reports whether a program has been silent for some part of its limit.
func (w *hang) hasUsed(part float64, one *run, now time.Time) bool {
	since := one.progress.lastSign()
	if w.resumed.After(since) {
		since = w.resumed
	}
	limit := one.progress.limit(one.hangPolicy())
	return limit > 0 && float64(now.Sub(since)) >= part*float64(limit)
}

// readLast reports what a program that has ended wrote last.
func (m *monitor) readLast(one *run) {
	p := &one.progress
	m.mu.Lock()
	defer m.mu.Unlock()
	defer p.file.close()
	p.file.close() // a read that began before the end may lack the last step
	progressed := one.update(time.Now())
	p.ended = true
	if pendingRead := p.file.pending; pendingRead != nil {
		m.mu.Unlock()
		select {
		case <-pendingRead.done:
		case <-time.After(lastReadTimeout):
		}
		m.mu.Lock()
		progressed = one.update(time.Now()) || progressed
	}
	if progressed {
		one.reportProgress()
	}
}

// reportProgress passes the progress on to the cluster. monitor.mu must be held.
func (r *run) reportProgress() {
	p := &r.progress
	report := client.Progress{Step: p.step, Phase: p.phase, Since: p.since, StepTime: p.stepTime, Stall: p.stall}
	report.NearsTimeout = p.nearsTimeout()
	waitsAfterReport := report.NearsTimeout && p.wrote // without one, since is the last collective
	if p.stall != nil || waitsAfterReport {
		report.Since = p.lastSign()
	}
	report.Unreadable = cmp.Or(p.storage.problem, p.unreadable)
	report.Saved = p.saves.ended
	p.times.addTo(&report) // adds the first step and the time spent saving
	if p.overdue {
		report.NoStepSince = p.began
	}
	r.rank.ReportProgress(report)
}

// hangPolicy returns the policy that applies to a run now, or nil. monitor.mu must be held.
func (r *run) hangPolicy() *musterv1.HangPolicy {
	if !r.kind().owesProgress(r) {
		return nil
	}
	return r.rank.Order.GetHang()
}
