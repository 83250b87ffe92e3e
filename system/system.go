package system

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/share"
	"muster/system/webhook"
)

// System serves Muster's requests on one node. Safe for concurrent use.
type System struct {
	state    State
	sessions Sessions
	log      hclog.Logger
	now      func() time.Time // time.Now, except in tests
	wall     func() time.Time // nil, except in tests

	building  atomic.Pointer[leadership] // receives effects; set before published
	published atomic.Pointer[leadership] // serves requests; nil if this node does not lead
	keys      Keys                       // may be nil
	onLeading func(bool)
	onBuild   func() error
	poster    webhook.Poster
	reword    func(*fsm.Notice) // may be nil

	participants participants                                 // may be nil
	checkSpace   func(ctx context.Context, bytes int64) error // may be nil

	leftOldRules bool // this node has led under old rules, and served no term since; belongs to the caller of Lead

	changes changes
	counts  counts
	uploads atomic.Int64 // state files that are being restored
}

// New returns a System that does not lead yet.
func New(state State, sessions Sessions, log hclog.Logger) *System {
	return &System{
		state: state, sessions: sessions, log: log, now: time.Now, onLeading: func(bool) {}, onBuild: func() error { return nil },
		poster: webhook.Poster{Transport: webhook.NewTransport()},
	}
}

// OnLeading registers f. It is called with true right after a term is published here, and with
// false right before it is withdrawn. Call OnLeading before Lead.
func (s *System) OnLeading(f func(leading bool)) { s.onLeading = f }

// UseClock replaces the wall clock, for tests. Durations are still measured as before, as they are
// when a machine's clock is set. Call it before Lead.
func (s *System) UseClock(now func() time.Time) { s.wall = now }

// wallMs returns the time of day, in Unix milliseconds.
func (s *System) wallMs() int64 {
	if s.wall != nil {
		return s.wall().UnixMilli()
	}
	return s.now().UnixMilli()
}

// PostThrough replaces the transport of posts to receivers of events. Call it before Lead.
func (s *System) PostThrough(t http.RoundTripper) { s.poster.Transport = t }

// RewordPosts registers f, which may replace the events of a post by copies. Call it before Lead.
func (s *System) RewordPosts(f func(*fsm.Notice)) { s.reword = f }

// SignPosts sets the keys that sign posts to receivers of events. Call it before Lead.
func (s *System) SignPosts(keys func(team, url string) [][]byte) { s.poster.Keys = keys }

// Failures returns the receivers of events whose last post failed. Without a published term there
// are none.
func (s *System) Failures() []webhook.Failure {
	l, err := s.admitted()
	if err != nil {
		return nil
	}
	return l.notifier.Failures()
}

// ConfirmMail records that the relay has accepted a mail, or that the leader has given it up.
func (s *System) ConfirmMail(ctx context.Context, mailed *musterv1.Notified) error {
	l, err := s.admitted()
	if err != nil {
		return err
	}
	return l.confirmNotice(ctx, mailed)
}

// Lead serves a leadership term until it ends, and returns when everything that belonged to the
// term has stopped. If the term cannot be built, the node resigns or serves reads only: see
// ErrUnbuilt. Lead must not be called concurrently.
func (s *System) Lead(t Term) {
	defer s.building.Store(nil)
	defer s.published.Store(nil)
	l := s.prepare(t)
	if l == nil {
		return
	}
	s.counts.begin(l.clock)
	defer s.counts.end()
	t.Begin(l)
	if t.Context().Err() != nil {
		return
	}
	s.leftOldRules = false
	s.published.Store(l)
	s.onLeading(true)
	s.log.Info("leading", "raft_term", t.Number(), "epoch", l.epoch, "number", l.number, "timers", l.timers.Len())
	l.recordBuilt()
	l.run()
	s.onLeading(false)
	s.log.Info("no longer leading", "raft_term", t.Number(), "reason", context.Cause(t.Context()), "uncharged", l.clock.Uncharged())
}

// Applied receives the effects of an entry that was applied on this node. It is called with the
// state's lock held and does not block.
func (s *System) Applied(e fsm.Effects) {
	if l := s.building.Load(); l != nil {
		l.applied(e)
	}
	s.changes.notify()
}

// Changed returns a channel that is closed when the next entry is applied on this node.
func (s *System) Changed() <-chan struct{} { return s.changes.next() }

// Leading reports whether this node leads and accepts changes, with its epoch and Raft term.
func (s *System) Leading() (epoch, raftTerm uint64, ok bool) {
	l, err := s.admitted()
	if err != nil {
		return 0, 0, false
	}
	return l.epoch, l.term.Number(), true
}

// StandsStill reports whether this node leads but its cluster clock stands still, because the log
// does not commit entries.
func (s *System) StandsStill() bool {
	l, err := s.admitted()
	return err == nil && l.clock.StandsStill()
}

// TermContext returns a context that ends with the published term. Without a published term it has
// ended already.
func (s *System) TermContext() context.Context {
	if l := s.published.Load(); l != nil {
		return l.term.Context()
	}
	return ended
}

var ended = func() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(ErrNotLeading)
	return ctx
}()

// admitted returns the leadership that accepts changes. The error is ErrNotLeading or
// ErrOldRules, or wraps ErrUnbuilt.
func (s *System) admitted() (*leadership, error) {
	l := s.published.Load()
	if l == nil {
		return nil, ErrNotLeading
	}
	return l, l.refusal
}

// Propose applies a command and returns its outcome. Errors wrap ErrNotApplied, ErrOutcomeUnknown
// or ErrFull.
func (s *System) Propose(ctx context.Context, c *musterv1.Command) (*musterv1.Outcome, error) {
	l, err := s.admitted()
	if err != nil {
		return nil, err
	}
	return l.proposeInTurn(ctx, c)
}

// Join makes the caller a member. The leader adds whether the session of the present member has
// ended, and refuses the clone of a host. caller is as in Command.caller.
func (s *System) Join(ctx context.Context, j *musterv1.JoinRequest, caller *musterv1.Caller) (*musterv1.Outcome, error) {
	l, err := s.admitted()
	if err != nil {
		return nil, err
	}
	refusal, err := l.refuseClone(ctx, j)
	if err != nil {
		return nil, err
	}
	if refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}, nil
	}
	j.HolderGoneNs = l.holderGone(j)
	return l.proposeInTurn(ctx, &musterv1.Command{Body: &musterv1.Command_Join{Join: j}, Caller: caller})
}

// Read calls f with the state. A stale read sees whatever this node has applied. Otherwise this
// node must lead, and f sees every write that was acknowledged before the call.
func (s *System) Read(ctx context.Context, stale bool, f func(*fsm.State)) error {
	if !stale {
		l := s.published.Load()
		if l == nil {
			return ErrNotLeading
		}
		sit := share.Stand(ctx)
		if err := l.term.ReadBarrier(ctx); err != nil {
			return fmt.Errorf("linearizable read: %w", err)
		}
		if err := sit(); err != nil {
			return err
		}
	}
	s.state.Read(f)
	return nil
}

// changes notifies waiting goroutines when the state changes. The zero value is ready for use.
// Safe for concurrent use.
type changes struct {
	mu      sync.Mutex
	waiting chan struct{} // nil if no goroutine waits
}

// next returns a channel that is closed at the next notify.
func (c *changes) next() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting == nil {
		c.waiting = make(chan struct{})
	}
	return c.waiting
}

func (c *changes) notify() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting != nil {
		close(c.waiting)
		c.waiting = nil
	}
}
