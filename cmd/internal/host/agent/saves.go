package agent

import (
	"time"

	"muster/cmd/internal/host/machine"
)

const (
	// savesSuffix is appended to the path of a progress file to name the file of saves. That file
	// grows by one byte for each finished save. The SDKs create it before their first save.
	savesSuffix = ".saves"
	// preemptedPollInterval is how often the agent reads the progress of a preempted program.
	preemptedPollInterval = 10 * time.Millisecond
)

// saves tracks the checkpoints of a program.
type saves struct {
	ended     time.Time // when the last save ended; zero before the first
	count     int64     // the size of the file of saves
	polled    time.Time
	preempted bool // a notice of preemption is in force, and earlier saves were read
	followed  bool // followSaves runs
}

// update reports whether a save has ended since the last call. It goes by the file of saves. If
// that is missing, it goes by hasLeftPhase, which means that the program has left the save phase.
//
// A save that has ended before a preemption must not pass for a later one, so the time errs on the
// early side. A save that has ended after the notice must count, so its time is now.
func (s *saves) update(m machine.Machine, progressPath string, hasLeftPhase bool, now time.Time) bool {
	savedAt := s.polled
	s.polled = now
	hasSaved := hasLeftPhase
	info, err := m.Peek(nil, progressPath+savesSuffix, onlyStamp)
	if err == nil && progressPath != "" {
		hasSaved = info.Size != s.count && info.Size > 0
		s.count = info.Size
		age := max(now.Sub(time.Unix(0, info.Modified)), 0)
		savedAt = now.Add(-age) // on the monotonic clock
	}
	if !hasSaved {
		return false
	}
	s.ended = savedAt
	if s.preempted {
		s.ended = now
	}
	return true
}

// setPreempted makes the monitor follow the saves of a program closely, or ends that. monitor.mu
// must be held.
func (m *monitor) setPreempted(one *run, preempted bool, logOf rankLogger) {
	s := &one.progress.saves
	m.pollOne(one, logOf) // first, so that earlier saves do not count as following the notice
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
