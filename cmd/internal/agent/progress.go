package agent

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// pollInterval is how often the agent reads the progress of programs, and idlePollInterval while
	// none reports any.
	pollInterval     = 250 * time.Millisecond
	idlePollInterval = time.Second
	// longestPollPause is the longest time between two polls. If more has passed, the machine or the
	// agent was suspended, which does not count as silence of the programs.
	longestPollPause = 5 * time.Second
	// stepWindow is the least time over which the time of a step is measured. It is much longer than
	// pollInterval, which is the error.
	stepWindow = 5 * time.Second
	// leastAuto is the least time without progress after which a rank counts as stalled if its world
	// sets none.
	leastAuto = 30 * time.Second
	// phaseStart is the phase of a program until it reports something.
	phaseStart = "start"
)

// progress is how far a program has come. It belongs to its run.
type progress struct {
	path  string        // of the file that the program writes
	stamp unix.Timespec // of that file, when it was read last
	text  string        // what it wrote last; empty = nothing
	step  uint64
	phase string
	since time.Time // when step or phase changed
	stall *musterv1.Stall

	again    bool          // read it again: it may have changed within one tick of the clock that stamps files
	slowest  time.Duration // the longest time between two steps that it reported
	stepTime time.Duration // measured until fromStep, which it reported at from
	fromStep uint64
	from     time.Time
}

// update returns whether the program has reported progress since the last call.
func (p *progress) update(now time.Time) bool {
	var stat unix.Stat_t
	if unix.Stat(p.path, &stat) != nil {
		return false
	}
	isNew := stat.Mtim != p.stamp
	if !isNew && !p.again {
		return false
	}
	p.stamp, p.again = stat.Mtim, isNew
	text := readProgress(p.path)
	if text == p.text {
		return false
	}
	step, phase, ok := parseProgress(text, p.step)
	if !ok {
		return false
	}
	p.text = text
	if step == p.step && phase == p.phase {
		return false
	}
	p.measure(now, step, phase)
	p.step, p.phase, p.since, p.stall = step, phase, now, nil
	return true
}

// measure measures how long steps take, without other phases.
func (p *progress) measure(now time.Time, step uint64, phase string) {
	didSteps := p.phase == "" && step > p.step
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

// readProgress returns the start of a file.
func readProgress(path string) string {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(fd)
	var text [128]byte
	n, _ := unix.Read(fd, text[:])
	return string(text[:max(n, 0)])
}

var phaseForm = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_.-]{0,63}$`)

// parseProgress parses "STEP", "STEP PHASE" or "PHASE". The last one leaves the step as it was.
func parseProgress(text string, before uint64) (step uint64, phase string, ok bool) {
	first, phase, _ := strings.Cut(strings.TrimSpace(text), " ")
	step, err := strconv.ParseUint(first, 10, 63)
	if err != nil {
		return before, first, phase == "" && phaseForm.MatchString(first)
	}
	return step, phase, phase == "" || phaseForm.MatchString(phase)
}

// limit returns how long the program may make no progress; 0 = any time.
func (p *progress) limit(hang *musterv1.HangPolicy) time.Duration {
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
		return max(5*p.slowest, leastAuto)
	}
}

// monitor follows the progress of all programs of an agent, and finds out which one holds up the
// others of its world.
type monitor struct {
	mu     sync.Mutex
	last   time.Time // poll
	worlds map[generation]*hang
}

// hang is what a monitor knows of the ranks of one world on this host.
type hang struct {
	runs []*run
	// searching is true while it looks for the rank that holds up the others. origin is that rank once
	// the cluster was told.
	searching bool
	origin    *run
	// resumed is when origin made progress again. The others waited for it, so their time begins anew.
	resumed time.Time
}

// followProgress reports the progress of programs until ctx ends.
func (a *Agent) followProgress(ctx context.Context) {
	m := &a.monitor
	for pause := idlePollInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = idlePollInterval
		if m.poll(a.all(), time.Now(), func(w *hang) { a.running.Go(func() { m.findOrigin(ctx, w) }) }) {
			pause = pollInterval
		}
	}
}

// poll reads the progress of runs, and calls search for each world with a rank that has stalled. It
// returns whether any program reports progress or has to.
func (m *monitor) poll(runs []*run, now time.Time, search func(*hang)) (active bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	paused := now.Sub(m.last)
	if m.last.IsZero() || paused < longestPollPause {
		paused = 0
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
		p := &one.progress
		p.since = p.since.Add(paused)
		if p.update(now) {
			one.reportProgress()
			if w.origin == one {
				w.origin, w.resumed = nil, now
			}
		}
		active = active || p.text != "" || one.rank.Order.GetHang() != nil
	}
	for of, w := range m.worlds {
		if len(w.runs) == 0 {
			delete(m.worlds, of)
			continue
		}
		if w.origin != nil && !slices.Contains(w.runs, w.origin) {
			w.origin, w.resumed = nil, now
		}
		stalled := slices.ContainsFunc(w.runs, func(one *run) bool { return w.hasUsed(1, one, now) })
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
	return active
}

// hasUsed reports whether a program has made no progress for this part of the time that it may.
func (w *hang) hasUsed(part float64, one *run, now time.Time) bool {
	since := one.progress.since
	if w.resumed.After(since) {
		since = w.resumed
	}
	limit := one.progress.limit(one.rank.Order.GetHang())
	return limit > 0 && float64(now.Sub(since)) >= part*float64(limit)
}

// readLast reports what a program that has ended wrote last.
func (m *monitor) readLast(one *run) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if one.progress.update(time.Now()) {
		one.reportProgress()
	}
}

// reportProgress passes the progress on to the cluster. monitor.mu must be held.
func (r *run) reportProgress() {
	p := &r.progress
	r.rank.ReportProgress(client.Progress{Step: p.step, Phase: p.phase, Since: p.since, StepTime: p.stepTime, Stall: p.stall})
}
