package agent

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Silence proves a hang only if the host could have stored a report. Its disk may be full, out of
// inodes, over a quota, read-only or gone. So the monitor probes the directory of a silent program,
// as the program's user, and once more before it reports a stall.
//
//	state of the directory               limit of the program
//	a probe fails or hangs               none; the cluster gets the reason as a warning
//	sound again, and no report since     the longest of its limits, from the recovery on
//	sound, and the program has reported  the usual limit
//
// The host cannot know who has filled a disk, and a program may also hang on a full one. So a
// failing disk stops excusing silence when the program has not even tried to write for its limit
// plus maxExcuse. If its world restarts after hangs, the run then ends as a fault of the host.

const (
	// silentProbeInterval is how often the directory of a silent program is probed. Without a limit
	// in its present phase, the probes only serve the warning, and follow rareProbeInterval.
	silentProbeInterval, rareProbeInterval = time.Second, 10 * time.Second
	// slowProbe is the time after which a probe counts as failed.
	slowProbe = 5 * time.Second
	maxExcuse = time.Hour
)

var errNoDirectory = errors.New("the agent has no temporary directory")

// storage is what the monitor knows about the directory of a progress file.
type storage struct {
	probe   func() probeResult // nil if the directory cannot be probed
	pending chan probeResult   // nil unless a probe runs
	probed  time.Time          // when the last probe began

	problem  string    // why the host cannot store a report; empty if it can
	lost     bool      // the program's latest report may have been lost
	changed  int64     // the latest probeResult.changed of a failed probe
	lastSign time.Time // when the program last reported, or tried to
	logged   bool      // the agent has logged a problem
	gaveUp   bool      // the run was asked to end
}

// probeResult is the outcome of a test write. changed is when the program's files last changed,
// which reveals attempts to report.
type probeResult struct {
	changed int64
	err     error
}

// enableProbes sets storage.probe.
func (r *run) enableProbes() {
	p := &r.progress
	p.storage.probe = func() (result probeResult) {
		if p.path == "" {
			return probeResult{err: errNoDirectory}
		}
		result.changed, result.err = p.machine.ProbeAs(r.credential(), filepath.Dir(p.path))
		return result
	}
}

// followStorage takes the result of a probe, and begins the next one when it is due. It returns
// whether the problem has changed, and never waits for the disk.
func (p *progress) followStorage(hang *musterv1.HangPolicy, now time.Time) (changed bool) {
	s := &p.storage
	select {
	case result := <-s.pending:
		s.pending = nil
		return p.noteProbe(result, now)
	default:
	}
	if s.pending != nil {
		if now.Sub(s.probed) < slowProbe {
			return false
		}
		return p.noteProbe(probeResult{changed: s.changed, err: errHangs}, now)
	}
	interval := silentProbeInterval
	if p.limitIfStored(hang) == 0 && s.problem == "" {
		interval = rareProbeInterval
	}
	isInDoubt := s.problem != "" || now.Sub(p.since) >= interval
	isWatched := s.probe != nil && hang != nil && !p.ended
	isDue := now.Sub(s.probed) >= interval
	if isWatched && isInDoubt && isDue {
		probe := s.probe
		result := make(chan probeResult, 1)
		s.pending = result
		s.probed = now
		go func() { result <- probe() }()
	}
	return false
}

// noteProbe records the result of a probe, and reports whether a problem has begun or ended. It
// ignores the result after a stall was reported, since the disk worked at that time.
func (p *progress) noteProbe(result probeResult, now time.Time) (changed bool) {
	s := &p.storage
	if p.stall != nil {
		return false
	}
	if result.err == nil {
		changed = s.problem != ""
		s.problem = ""
	} else {
		if !s.lost || result.changed > s.changed {
			s.lastSign = now
		}
		s.lost = true
		s.changed = max(s.changed, result.changed)
		changed = s.problem == ""
		s.problem = cmp.Or(s.problem, describeStorage(p.path, result.err))
	}
	if changed {
		p.since = now
	}
	return changed
}

func describeStorage(path string, err error) string {
	return fmt.Sprintf("its host cannot store %q (%v), which an administrator must mend", path, err)
}

// longestLimit returns the greatest of limit and the limits of all phases except the start.
func longestLimit(hang *musterv1.HangPolicy, limit time.Duration) time.Duration {
	for _, phase := range hang.GetPhases() {
		if phase.GetPhase() != phaseStart { // no program returns to it
			limit = max(limit, time.Duration(phase.GetAfterNs()))
		}
	}
	return limit
}

// endIfExcuseIsOver stops a program that has given no sign of life for too long, on a host that
// may have lost its reports. The keeper reports such an end as a fault of the host.
func (r *run) endIfExcuseIsOver(now time.Time) {
	p := &r.progress
	s := &r.progress.storage
	hang := r.hangPolicy()
	if !s.lost || s.gaveUp || !hang.GetRestart() {
		return
	}
	limit := p.limitIfStored(hang)
	silence := now.Sub(s.lastSign)
	if limit == 0 || silence-maxExcuse < limit {
		return
	}
	s.gaveUp = true
	reason := fmt.Sprintf("its host could not store its progress, and saw no attempt to report any for %v", silence.Round(time.Minute))
	go r.program.Stop(r.grace, reason) // in the background, since a frozen keeper would block the call
}

// findStorageFault probes the directories of the silent suspects, and reports whether any probe has
// failed. It waits for the disk, so monitor.mu must not be held.
func (m *monitor) findStorageFault(suspects []*suspect) (excused bool) {
	for _, s := range suspects {
		if !s.silent || s.probe == nil {
			continue
		}
		if result := s.probe(); result.err != nil {
			excused = true
			m.mu.Lock()
			if s.run.progress.noteProbe(result, time.Now()) {
				s.run.reportProgress()
			}
			m.mu.Unlock()
		}
	}
	return excused
}
