package system

import (
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxAbsent bounds the table of absent members. Members beyond it are replaced only after their
	// lease.
	maxAbsent = 1 << 16
	// pruneChunk bounds the members that are looked up with the state's lock held.
	pruneChunk = 4096
)

// absentees records when the session of a member ended in this term. Another machine may take the
// member's seat without waiting for its lease. Safe for concurrent use.
type absentees struct {
	pruning sync.Mutex

	mu    sync.Mutex
	since map[id.Member]int64 // cluster time
}

func newAbsentees() *absentees { return &absentees{since: map[id.Member]int64{}} }

func (a *absentees) add(members []*musterv1.HelloMember, nowNs int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, m := range members {
		if len(a.since) < maxAbsent {
			a.since[id.MemberOf(m.Proc)] = nowNs
		}
	}
}

func (a *absentees) remove(members []*musterv1.HelloMember) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, m := range members {
		delete(a.since, id.MemberOf(m.Proc))
	}
}

func (a *absentees) sinceNs(m id.Member) (atNs int64, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	atNs, ok = a.since[m]
	return atNs, ok
}

func (a *absentees) full() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.since) >= maxAbsent
}

// pruneIfFull prunes a full table. When many sessions end at once, only one of them does the work.
func (a *absentees) pruneIfFull(state State) {
	a.pruning.Lock()
	defer a.pruning.Unlock()
	if a.full() {
		a.prune(state)
	}
}

// prune removes members that no longer hold their seat. It reads the state in chunks, so that
// the lock is held briefly.
func (a *absentees) prune(state State) {
	a.mu.Lock()
	all := slices.Collect(maps.Keys(a.since))
	a.mu.Unlock()
	for chunk := range slices.Chunk(all, pruneChunk) {
		state.Read(func(s *fsm.State) {
			chunk = slices.DeleteFunc(chunk, func(m id.Member) bool { return s.Present(m.Ref()) == m.Incarnation })
		})
		a.mu.Lock()
		for _, m := range chunk {
			delete(a.since, m)
		}
		a.mu.Unlock()
	}
}

// holderGone returns the last report time of the member that holds the seat of a Join, if its
// session ended in this term more than a grace ago; otherwise 0. The grace covers short network
// failures. If the member has had no session in this term, it may still be reconnecting, so its
// lease decides.
func (l *leadership) holderGone(j *musterv1.JoinRequest) (lastReportNs int64) {
	var p *musterv1.ProcRef
	var graceNs int64
	l.state.Read(func(s *fsm.State) {
		p = s.Holder(j)
		lastReportNs, graceNs = s.LastReportNs(p), s.Settings().GetGraceNs()
	})
	if p == nil {
		return 0
	}
	sinceNs, absent := l.absent.sinceNs(id.MemberOf(p))
	if !absent || l.clock.NowNs() <= sinceNs+graceNs || l.sessions.Attached(p) {
		return 0
	}
	return lastReportNs
}

const (
	// detachedTimeout is how long a Detached member may be without a session before its address is
	// removed.
	detachedTimeout = 60 * time.Second
	// detachedInterval is the time between two checks of all Detached members.
	detachedInterval = time.Second
)

// detachedWatch finds Detached members without a session. It belongs to leadership.watch.
type detachedWatch struct {
	nextNs int64
	since  map[id.Member]int64 // cluster time of the first check that found no session
}

// check returns the members that have been without a session for detachedTimeout.
func (w *detachedWatch) check(l *leadership) []*musterv1.ProcRef {
	now := l.clock.NowNs()
	if now < w.nextNs {
		return nil
	}
	w.nextNs = now + int64(detachedInterval)
	since := make(map[id.Member]int64, len(w.since))
	var expired []*musterv1.ProcRef
	for p := range l.detachedMembers() {
		if l.sessions.Attached(p) {
			continue
		}
		m := id.MemberOf(p)
		from, known := w.since[m]
		if !known {
			from = now
		}
		since[m] = from
		if now-from > int64(detachedTimeout) && len(expired) < maxObserved {
			expired = append(expired, p)
		}
	}
	w.since = since
	return expired
}

// detachedMembers reads the Detached members page by page, so that the state's lock is held
// briefly. Members that join or leave meanwhile may be missed.
func (l *leadership) detachedMembers() iter.Seq[*musterv1.ProcRef] {
	return func(yield func(*musterv1.ProcRef) bool) {
		var last *musterv1.ProcRef
		for {
			var page []*musterv1.ProcRef
			l.state.Read(func(s *fsm.State) { page = s.DetachedMembers(last) })
			for _, p := range page {
				if !yield(p) {
					return
				}
				last = p
			}
			if len(page) < fsm.MaxDetached {
				return
			}
		}
	}
}
