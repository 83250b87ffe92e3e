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

// saves is when a program has saved.
type saves struct {
	ended     time.Time // the last one; zero if none has
	count     int64     // in the file with savesSuffix
	polled    time.Time
	preempted bool // since before the last poll
	followed  bool // followSaves runs
}

// update returns whether a save has ended since the last call. left is true if the program has left
// that phase, which counts unless it has a file of saves.
//
// A save that has ended before a preemption must not pass for a later one, so the time errs on the
// early side. A save that has ended after the notice must count, so its time is now.
func (s *saves) update(m machine.Machine, progressPath string, left bool, now time.Time) bool {
	at := s.polled
	s.polled = now
	if info, err := m.Peek(nil, progressPath+savesSuffix, 0); err == nil && progressPath != "" {
		left, s.count = info.Size != s.count && info.Size > 0, info.Size
		at = now.Add(-max(now.Sub(time.Unix(0, info.Modified)), 0)) // on the monotonic clock
	}
	if !left {
		return false
	}
	if s.ended = at; s.preempted {
		s.ended = now
	}
	return true
}

// setPreempted makes the monitor follow the saves of a program closely, or ends that. monitor.mu
// must be held.
func (m *monitor) setPreempted(one *run, preempted bool, logOf rankLogger) {
	s := &one.progress.saves
	m.pollOne(one, logOf) // for the saves before the notice
	if s.preempted = preempted; preempted && !s.followed {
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
		if follows = p.saves.preempted && !p.ended; follows {
			m.pollOne(one, logOf)
		}
		p.saves.followed = follows
		m.mu.Unlock()
	}
}

// pollOne reads the progress of one program between the regular polls. monitor.mu must be held.
func (m *monitor) pollOne(one *run, logOf rankLogger) {
	now := time.Now()
	if w := m.worlds[one.of]; one.follow(now, 0, logOf) && w != nil && w.origin == one {
		w.origin, w.resumed = nil, now
	}
}
