package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// errLeft ends a member whose Err is nil.
var errLeft = errors.New("left")

// Member is the membership of the calling program in a world. Client.Join returns it.
type Member struct {
	client *Client
	cfg    MemberConfig

	// ctx ends with the member. Its cause becomes Err.
	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{}
	// wake makes the session send what is new without waiting for the next report.
	wake chan struct{}
	// orphanChanged makes endIfOrphaned read the orphan timeout again.
	orphanChanged chan struct{}
	// membershipSlot is held while the member joins again or leaves, so that the two do not overlap.
	membershipSlot chan struct{}
	handlers       sync.WaitGroup
	host           *hosting // nil unless the member is a host
	posts          *postbox
	inbox          *inbox
	interests      *interests
	progress       *progressFile // nil unless a host has started this program
	// unconfirmed counts the searches in a row that have found a leader, but got no answer from it.
	// Only the goroutine of run uses it.
	unconfirmed int

	mu      sync.Mutex
	joined  membership
	address string             // see SetHostAddress
	offer   *musterv1.HostSpec // replaces that of cfg after AddHostFeature
	lease   time.Time          // its end, by Client.now
	leaving bool
	orphan  time.Duration // see OrphanTimeout
	highest uint64        // the highest order that was accepted
	stop    stopping
	actors  actorChanges
	end     *musterv1.ProcReport // of Complete or Fail; nil before
	refused error                // see Refused
	err     error
}

func newMember(c *Client, cfg MemberConfig, handlers map[listening]MessageHandler, first membership) *Member {
	m := &Member{
		client: c, cfg: cfg, done: make(chan struct{}), wake: make(chan struct{}, 1), membershipSlot: make(chan struct{}, 1),
	}
	m.address = cfg.Address
	m.orphanChanged = make(chan struct{}, 1)
	m.ctx, m.cancel = context.WithCancelCause(c.ctx)
	m.posts, m.inbox, m.interests = newPostbox(m.poke), newInbox(m), newInterests()
	m.progress = newProgressFile(cfg)
	if cfg.Host != nil {
		m.host = newHosting(m, cfg.Host)
		for _, w := range cfg.Offer.GetWorlds() {
			m.host.worlds[w.GetWorld()] = w.GetGeneration()
		}
		m.highest = m.host.resume(cfg.Resumed)
		m.host.inherit(cfg.Commands)
		m.handlers.Go(func() { m.host.loop(m.ctx) })
	}
	m.setMembership(first)
	if cfg.Host == nil {
		m.handlers.Go(m.endIfOrphaned)
	}
	for at, handler := range handlers {
		_, _ = m.inbox.listen(at, handler) // cannot fail: the names differ
	}
	return m
}

func (m *Member) setMembership(now membership) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.joined, m.refused = now, nil
	m.setOrphanTimeout(now.GetOrphanNs())
	m.lease = now.sent.Add(time.Duration(now.GetTimeouts().GetLeaseNs()))
	// Orders are numbered by the state, so new ones are higher than those of earlier incarnations.
	m.highest = max(m.highest, now.GetHighestOrder())
}

// accept stores an order as accepted. It returns false if it was accepted before.
func (m *Member) accept(order uint64) bool {
	m.mu.Lock()
	fresh := order > m.highest
	m.highest = max(m.highest, order)
	m.mu.Unlock()
	return fresh
}

func (m *Member) highestOrder() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.highest
}

// Proc returns the member's world, rank and present incarnation; for a host, its number instead of
// the rank.
func (m *Member) Proc() *musterv1.ProcRef {
	return m.membership().GetProc()
}

// Incarnation returns the present incarnation. It changes when the member joins again.
func (m *Member) Incarnation() uint64 {
	return m.Proc().GetIncarnation()
}

// Generation returns the generation of the world. It is 0 for detached members.
func (m *Member) Generation() uint64 {
	return m.membership().GetGeneration()
}

// Timeouts returns the member's report interval, lease and other timeouts.
func (m *Member) Timeouts() *musterv1.Timeouts {
	return m.membership().GetTimeouts()
}

func (m *Member) presentAddress() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.address
}

// Done returns a channel that is closed when the member has ended.
func (m *Member) Done() <-chan struct{} {
	return m.done
}

// Err returns why the member has ended. It is nil before that, and after Leave, Complete or Fail.
// Otherwise it is an *Ended, *Stopped, *Orphaned or ErrClosed, or an *Error if the member could not
// join again. The latter has REASON_NOT_FOUND if a restored state does not contain the world.
func (m *Member) Err() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

// Refused returns why servers last refused the member, or why the member did not trust them. It is
// nil again once a leader has acknowledged a report. The member keeps retrying, since the cause may
// pass, for example with a restore or an upgrade. An election or a server that is down is not a
// refusal.
func (m *Member) Refused() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.refused
}

// noteRefusal stores the error of an attempt for Refused, if it is a refusal.
func (m *Member) noteRefusal(err error) {
	switch RefusalOf(err).GetReason() {
	case musterv1.Reason_REASON_NO_LEADER, musterv1.Reason_REASON_NOT_LEADER, musterv1.Reason_REASON_DROPPED, musterv1.Reason_REASON_STALE:
		return
	}
	if RefusalOf(err) == nil && !Unrecognized(err) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refused = &Error{Op: "session", Refusal: RefusalOf(err), causes: []error{err}}
}

// Leave gives up the rank and ends the member. If the cluster does not answer in time, the member
// ends all the same, and Leave returns an error: the cluster then holds the rank until the lease
// ends. Leave returns nil if the member had ended before.
func (m *Member) Leave(ctx context.Context) error {
	select {
	case m.membershipSlot <- struct{}{}:
		defer func() { <-m.membershipSlot }()
	case <-m.done:
		return nil
	case <-ctx.Done(): // the member is still trying to join again
		m.cancel(errLeft)
		<-m.done
		return fmt.Errorf("leave: %w; the rank is free when its lease ends", contextError(ctx))
	}
	m.mu.Lock()
	m.leaving = true
	m.mu.Unlock()
	if m.ctx.Err() != nil {
		<-m.done
		return nil
	}
	err := m.client.leave(ctx, m.membership())
	m.cancel(errLeft)
	<-m.done
	return err
}

func (m *Member) membership() membership {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.joined
}

// run is the goroutine of the member.
func (m *Member) run() {
	defer m.client.members.Done()
	defer m.handlers.Wait()
	err := m.runSessions()
	if cause := context.Cause(m.ctx); cause != nil {
		err = cause
	}
	m.cancel(err)
	m.progress.flush()
	m.inbox.close()
	switch {
	case errors.Is(err, errLeft):
		err = nil
	case m.client.ctx.Err() != nil && errors.Is(err, context.Canceled):
		err = ErrClosed
	}
	m.mu.Lock()
	m.err = err
	m.mu.Unlock()
	m.posts.close(err)
	close(m.done)
}

// runSessions opens one session after another until something ends the member. The absence of a
// leader does not.
func (m *Member) runSessions() error {
	backoff := sessionBackoff{pause: delay{first: firstPause, longest: longestPause}}
	for attempt := 1; ; attempt++ {
		last := m.attemptSession(attempt)
		if time.Since(last.began) > longestPause {
			backoff.pause.reset()
		}
		if m.ctx.Err() != nil {
			return m.ctx.Err()
		}
		m.noteRefusal(last.err)
		switch {
		case Denied(last.err):
			return &Error{Op: "session", Refusal: RefusalOf(last.err), causes: []error{last.err}}
		case errors.Is(last.err, errLapsed):
			continue
		case errors.Is(last.err, errRejoin):
			if m.host != nil {
				m.host.dropWaiting()
			}
			if err := m.rejoin(errors.Is(last.err, errExpired)); err != nil {
				return err
			}
		default:
			if err := m.backOff(&backoff, last); err != nil {
				return err
			}
		}
	}
}

// sessionAttempt describes a session that has ended, or that could not be opened.
type sessionAttempt struct {
	searched time.Time // when the search for its server began
	began    time.Time // when that search ended
	address  string
	welcome  bool // the server accepted the session
	err      error
}

// attemptSession chooses a server, and runs a session with it until that ends.
func (m *Member) attemptSession(attempt int) sessionAttempt {
	searched := time.Now()
	ctx, address := m.client.guessLeader(m.ctx, time.Until(m.Lease()))
	if address == "" {
		address = m.nextAddress(attempt)
	}
	began := time.Now()
	welcome, err := m.session(ctx, address)
	return sessionAttempt{searched: searched, began: began, address: address, welcome: welcome, err: err}
}

// sessionBackoff is the state from which the pauses between the sessions of a member follow.
type sessionBackoff struct {
	pause    delay
	failures int // since the last session that was accepted and lasted
}

// backOff waits until the next session is due. The last server becomes suspect, unless the member
// has left it for a newer leader. The error is that of the member's context.
func (m *Member) backOff(b *sessionBackoff, last sessionAttempt) error {
	var wait time.Duration
	referred := errors.Is(last.err, errNewerLeader)
	if !referred {
		m.client.leader.setSuspect(last.address, true)
		wait = b.pause.take()
	}
	// A slow referral shows overload, too.
	failed := !referred || time.Since(last.searched) > m.client.silenceLimit()
	if last.welcome && time.Since(last.began) > mediumPaceMargin {
		b.failures = 0
	} else if failed {
		b.failures++
	}
	failedInLargeFleet := failed && m.client.extraTimeout() > 0
	if last.welcome || failedInLargeFleet {
		wait = max(wait, m.client.reconnectPause(m.Timeouts(), time.Until(m.Lease()), b.failures))
	}
	if isUnsupported(last.err) { // each attempt costs a status of all servers
		wait = max(wait, jitter(longestLongPause))
	}
	return sleep(m.ctx, wait)
}

// nextAddress returns the address for the next session. It is empty if no leader is known.
func (m *Member) nextAddress(attempt int) string {
	if address := m.client.leader.address(); address != "" {
		return address
	}
	leader, confirmed := m.searchLeader()
	if confirmed {
		return leader.GetAddress()
	}
	// The leader may be reachable under a configured address, but not under its advertised one. In a
	// large fleet, trying all addresses in turn could take the whole lease.
	if leader != nil && m.client.extraTimeout() > 0 {
		return *m.client.leader.witness.Load()
	}
	if attempt%4 == 0 {
		return m.client.servers.next("")
	}
	return ""
}

// hastySearches is how often a member gives up early on a leader that the other servers name. One
// that hangs has a successor by then, so this one may only be far away.
const hastySearches = 3

// searchLeader is findLeaderShared for the next session.
func (m *Member) searchLeader() (leader *musterv1.LeaderHint, confirmed bool) {
	s := m.client.memberSearch()
	if m.unconfirmed >= hastySearches {
		s.name = "patient"
		s.rest = s.timeout
	}
	leader, confirmed = m.client.findLeaderShared(m.ctx, s)
	if leader != nil && !confirmed {
		m.unconfirmed++
	} else {
		m.unconfirmed = 0
	}
	return leader, confirmed
}

// rejoin joins again as a new incarnation. expired means that the cluster took the member for dead.
func (m *Member) rejoin(expired bool) error {
	select {
	case m.membershipSlot <- struct{}{}:
	case <-m.ctx.Done():
		return m.ctx.Err()
	}
	m.mu.Lock()
	leaving := m.leaving
	m.mu.Unlock()
	if leaving {
		<-m.membershipSlot
		return nil
	}
	again := call{op: "join again", staleIsFinal: expired, onFailure: m.noteRefusal}
	now, err := m.client.join(m.ctx, again, m.rejoinRequest())
	if err == nil {
		m.setMembership(now)
		m.restateActors()
	}
	<-m.membershipSlot
	if expired && RefusalOf(err).GetReason() == musterv1.Reason_REASON_STALE {
		// Another process took the rank meanwhile, or a state was restored that may know this member.
		// The next session brings the verdict.
		return nil
	}
	if Unrecognized(err) || isUnsupported(err) {
		// Sessions retry until a leader has the credential, or is upgraded. Their hellos may still reach
		// the log.
		return sleep(m.ctx, jitter(longestLongPause))
	}
	if err != nil {
		return fmt.Errorf("joining again: %w", err)
	}
	if expired {
		m.host.noteReturn(leaseWasLost)
	} else {
		m.host.noteReturn(stateWasRestored)
	}
	if m.cfg.OnRejoin != nil {
		m.cfg.OnRejoin(now.GetProc())
	}
	return nil
}

// rejoinRequest binds the member to its generation of the world. A host keeps its ranks.
func (m *Member) rejoinRequest() *musterv1.JoinRequest {
	req := m.cfg.request()
	req.Resumes, req.Address = m.host != nil, m.presentAddress()
	if m.host != nil {
		req.Host, req.Epoch = m.presentOffer(), m.host.oldestOrder()
	}
	if now := m.membership(); now.GetGeneration() != 0 {
		req.Generation, req.Epoch = now.GetGeneration(), now.GetEpoch()
	}
	return req
}

// poke makes the session send what is new.
func (m *Member) poke() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}
