package session

import (
	"maps"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The usage of running programs changes all the time, and no rule depends on it. So it stays out of
// the log: each stream keeps the last sample of its host, and a new leader gets it anew.

// keepUsage stores the usage in a report, if it has one and comes from a host.
func (s *stream) keepUsage(report *musterv1.SessionReport) {
	if report.GetUsage() != nil && s.session.SpeaksForHost() {
		s.usage.Store(report.Usage)
	}
}

// Usage returns what a host has last reported; nil without a stream. Callers must not change it.
func (h *Hub) Usage(host *musterv1.ProcRef) *musterv1.HostUsage {
	if s := h.speaker(host); s != nil {
		return s.usage.Load()
	}
	return nil
}

// AllUsage returns Usage for all hosts that run programs.
func (h *Hub) AllUsage() map[id.Member]*musterv1.HostUsage {
	h.mu.Lock()
	streams := maps.Clone(h.streams)
	h.mu.Unlock()
	all := map[id.Member]*musterv1.HostUsage{}
	for s := range streams {
		usage := s.usage.Load()
		if len(usage.GetWorlds()) == 0 {
			continue
		}
		h.mu.Lock() // for each stream, so that reports need not wait
		for _, m := range s.members {
			if m.Role == musterv1.Role_ROLE_HOST && h.speakers[m] == s {
				all[m] = usage
				break
			}
		}
		h.mu.Unlock()
	}
	return all
}
