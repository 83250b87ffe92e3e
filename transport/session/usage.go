package session

import (
	"maps"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The usage of running programs changes all the time, so it stays out of the log. Each stream
// keeps the last sample of its host, and a new leader gets it anew.

// maxGPUSampleAge is how long the values of GPUs count. Agents send new ones every few seconds.
const maxGPUSampleAge = time.Minute

type sample struct {
	usage    *musterv1.HostUsage
	received time.Time
}

// current returns the usage in a sample, which may be nil. It omits old values of GPUs, since a job
// could be stopped for them.
func (s *sample) current() *musterv1.HostUsage {
	if s == nil {
		return nil
	}
	if len(s.usage.Worlds) == 0 || time.Since(s.received) <= maxGPUSampleAge {
		return s.usage
	}
	usage := proto.CloneOf(s.usage)
	for _, w := range usage.Worlds {
		w.Gpus = nil
	}
	return usage
}

// keepUsage stores the usage in a report, if it has one and comes from a host.
func (s *stream) keepUsage(report *musterv1.SessionReport) {
	if report.GetUsage() != nil && s.session.SpeaksForHost() {
		s.usage.Store(&sample{report.Usage, time.Now()})
	}
}

// Usage returns what a host has last reported; nil without a stream. Callers must not change it.
func (h *Hub) Usage(host *musterv1.ProcRef) *musterv1.HostUsage {
	if s := h.speaker(host); s != nil {
		return s.usage.Load().current()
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
		usage := s.usage.Load().current()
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
