package server

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// A source raises an alarm with so many refusals, until it was quiet for alarmFor.
	alarmAfter, alarmFor = 10, 5 * time.Minute
	// maxSources bounds the sources that are counted.
	maxSources = 64
)

// refusals finds the callers that are refused most often, with the algorithm of Misra and Gries.
// The zero value is ready for use. Safe for concurrent use.
type refusals struct {
	mu      sync.Mutex
	sources map[string]*source
	logged  time.Time
}

type source struct {
	weight int
	last   time.Time
	why    string
}

// refused records a refusal, which may be nil, if it is about access.
func (s *Server) refused(caller *musterv1.Caller, rights fsm.Rights, r *musterv1.Refusal) {
	if reason := r.GetReason(); reason != musterv1.Reason_REASON_UNKNOWN_CALLER && reason != musterv1.Reason_REASON_NOT_ALLOWED {
		return
	}
	s.cfg.Refused(fsm.RoleName(rights.Role), r.Reason)
	weight := 1
	switch kind := caller.GetKind(); {
	case kind == musterv1.Caller_KIND_PASS && r.Reason == musterv1.Reason_REASON_UNKNOWN_CALLER:
		return // a program that is about to end
	case kind == musterv1.Caller_KIND_INVITATION: // it may have been stolen
		weight = alarmAfter
	}
	name := cmp.Or(fsm.CallerName(caller), "a stranger") + " at " + caller.GetAddress()
	if s.refusals.add(name, r.Message, weight) {
		s.cfg.Logger.Warn("refused a call", "caller", name, "reason", r.Message)
	}
}

// add reports whether the refusal should be logged, which is so once a second.
func (r *refusals) add(name, why string, weight int) (log bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sources == nil {
		r.sources = map[string]*source{}
	}
	full := r.sources[name] == nil && len(r.sources) == maxSources
	maps.DeleteFunc(r.sources, func(_ string, s *source) bool {
		if full {
			s.weight--
		}
		return s.weight == 0 || time.Since(s.last) > alarmFor
	})
	if old := r.sources[name]; old != nil || len(r.sources) < maxSources {
		r.sources[name] = &source{weight + cmp.Or(old, &source{}).weight, time.Now(), why}
	}
	if log = time.Since(r.logged) >= time.Second; log {
		r.logged = time.Now()
	}
	return log
}

// ForgetRefusals ends the alarms about refused callers, since a restore may have admitted them.
func (s *Server) ForgetRefusals() {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	clear(s.refusals.sources)
}

// Alarms names the three main sources of refusals.
func (s *Server) Alarms() (alarms []string) {
	r := &s.refusals
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.SortedFunc(maps.Keys(r.sources), func(a, b string) int { return r.sources[b].weight - r.sources[a].weight }) {
		if src := r.sources[name]; src.weight >= alarmAfter && time.Since(src.last) <= alarmFor && len(alarms) < 3 {
			alarms = append(alarms, fmt.Sprintf("node %s refuses %s: %s", s.cfg.Node.Name(), name, src.why))
		}
	}
	return alarms
}
