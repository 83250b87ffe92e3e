package system

import (
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"muster/fsm"
	"muster/system/clock"
)

const (
	// maxFailedTerms is the number of consecutive terms, on any nodes, that could not be built
	// before a leader stays instead of resigning. Further leader changes would only interrupt reads.
	maxFailedTerms = 3

	// A leader that stays retries after minBuildPause, then after twice as long, up to maxBuildPause.
	minBuildPause = 500 * time.Millisecond
	maxBuildPause = 5 * time.Second
)

// ErrUnbuilt means that this node leads but cannot build what its term needs. It serves reads,
// refuses changes and keeps retrying. Errors that wrap it also wrap ErrNotApplied, and name the
// cause and a remedy.
var ErrUnbuilt = errors.New("the leader cannot build its term")

func unbuiltError(cause error) error {
	return fmt.Errorf("%w: %w: %w; only reads are served and nothing expires, but processes keep running; "+
		"the leader retries every %v and logs the details; to recover sooner, transfer leadership with "+
		"`muster cluster transfer-leader`, or run another version on this node", ErrNotApplied, ErrUnbuilt, cause, maxBuildPause)
}

// OnBuild registers f for tests. It is called before each attempt to build a term, and its error
// fails the attempt. Call OnBuild before Lead.
func (s *System) OnBuild(f func() error) { s.onBuild = f }

// Unbuilt returns why this node leads but refuses changes, as an error that wraps ErrUnbuilt. It
// returns nil if the node accepts changes or does not lead.
func (s *System) Unbuilt() error {
	if l := s.published.Load(); l != nil && errors.Is(l.refusal, ErrUnbuilt) {
		return l.refusal
	}
	return nil
}

// Serving reports whether this node leads and serves at least reads, with its epoch and Raft term.
// Leading reports whether it accepts changes, too.
func (s *System) Serving() (epoch, raftTerm uint64, ok bool) {
	l := s.published.Load()
	if l == nil {
		return 0, 0, false
	}
	return l.epoch, l.term.Number(), true
}

// prepare builds the leadership of a term. If that fails, the node resigns, or retries if too many
// terms have failed already. prepare returns nil if the term has ended or is about to.
func (s *System) prepare(t Term) *leadership {
	pause := minBuildPause
	for {
		l, err := s.build(t)
		if err == nil {
			return l
		}
		s.building.Store(nil)
		var failed uint32
		var epoch uint64
		s.state.Read(func(st *fsm.State) { failed, epoch = st.BareTermStarts(), st.Epoch() })
		if failed < maxFailedTerms {
			s.log.Error("cannot build the leadership term: resigning", "raft_term", t.Number(), "error", err)
			t.Resign(fmt.Sprintf("cannot build the leadership term: %v", err))
			return nil
		}
		s.log.Error("cannot build the leadership term, and neither could earlier leaders: serving reads only",
			"raft_term", t.Number(), "error", err, "retry_in", pause)
		s.published.Store(&leadership{term: t, epoch: epoch, refusal: unbuiltError(err)})
		if !clock.Sleep(t.Context(), pause) {
			return nil
		}
		pause = min(2*pause, maxBuildPause)
	}
}

// build reads what a term needs from the state. A panic becomes an error, so that another node
// can try.
func (s *System) build(t Term) (l *leadership, err error) {
	defer func() {
		if r := recover(); r != nil {
			s.log.Error("panic while building the leadership term; please report it", "panic", r, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v: please report it with this node's log", r)
		}
	}()
	if err := s.onBuild(); err != nil {
		return nil, err
	}
	l = newLeadership(t, s)
	s.building.Store(l)
	l.build()
	return l, nil
}
