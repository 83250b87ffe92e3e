package agent

import (
	"time"

	"muster/cmd/internal/host/machine"
)

const (
	// savesSuffix leads from the name of a progress file to that of a file with one byte for each
	// finished save. The SDKs create it before their first save.
	savesSuffix = ".saves"
	// preemptedPollInterval is how often the agent reads the progress of a preempted program.
	preemptedPollInterval = 10 * time.Millisecond
)

// saves tracks the checkpoints of a program.
type saves struct {
	ended     time.Time // the last one; zero if none has
	count     int64     // in the file with savesSuffix
	polled    time.Time
	preempted bool // since before the last poll
	followed  bool // followSaves runs
}

// update reports whether a save has ended since the last call. The file of saves decides that.
// Without one, hasLeftPhase does: the program has left the phase of saving.
//
// A save that has ended before a preemption must not pass for a later one, so the time errs on the
// early side. A save that has ended after the notice must count, so its time is now.
func (s *saves) update(m machine.Machine, progressPath string, hasLeftPhase bool, now time.Time) bool {
	at := s.polled
	s.polled = now
	hasSaved := hasLeftPhase
	info, err := m.Peek(nil, progressPath+savesSuffix, onlyStamp)
	if err == nil && progressPath != "" {
		hasSaved = info.Size != s.count && info.Size > 0
		s.count = info.Size
		age := max(now.Sub(time.Unix(0, info.Modified)), 0)
		at = now.Add(-age) // on the monotonic clock
	}
	if !hasSaved {
		return false
	}
	s.ended = at
	if s.preempted {
		s.ended = now
	}
	return true
}

// setPreempted makes the monitor follow the saves of a program closely, or ends that. monitor.mu
// must be held.
func (m *monitor) setPreempted(one *run, preempted bool, logOf rankLogger) {
	s := &one.progress.saves
	m.pollOne(one, logOf) // for the saves before the notice
	s.preempted = preempted
	if preempted && !s.followed {
		s.followed = true
		go m.followSaves(one, logOf)
	}
}

// followSaves polls a program until it has ended, or is no longer preempted.
func (m *monitor) followSaves(one *run, logOf rankLogger) {
	p := &one.progress
	for follows := true; follows; {
		time.Sleep(preemptedPollInterval)
		m.mu.Lock()
		follows = p.saves.preempted && !p.ended
		if follows {
			m.pollOne(one, logOf)
		}
		p.saves.followed = follows
		m.mu.Unlock()
	}
}

// pollOne reads the progress of one program between the regular polls. monitor.mu must be held.
func (m *monitor) pollOne(one *run, logOf rankLogger) {
	now := time.Now()
	w := m.worlds[one.of]
	const notPaused = 0
	progressed := one.follow(now, notPaused, logOf)
	if progressed && w != nil && w.origin == one {
		w.resume(now)
	}
}
