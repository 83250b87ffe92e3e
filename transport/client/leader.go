package client

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// leader is the newest leader that any server has named: the one with the greatest (epoch, raft
// term).
type leader struct {
	mu   sync.Mutex
	hint *musterv1.LeaderHint
	// replaced is closed when a newer leader is known. It is nil while no goroutine waits for that.
	replaced chan struct{}
	// suspect: the leader did not answer, or answered that it does not lead.
	suspect bool

	// witness is the server that has named the result of the latest search. It may be a proxy.
	witness atomic.Pointer[string]
}

// compareLeaders orders leaders by (epoch, raft term). nil is the oldest.
func compareLeaders(a, b *musterv1.LeaderHint) int {
	return cmp.Or(cmp.Compare(a.GetEpoch(), b.GetEpoch()), cmp.Compare(a.GetRaftTerm(), b.GetRaftTerm()))
}

// corrects reports whether a names another node for the term of b. During an election a server can
// briefly pair the old leader with the new term, so the later hint counts.
func corrects(a, b *musterv1.LeaderHint) bool {
	return compareLeaders(a, b) == 0 && a.GetNode() != "" && b.GetNode() != "" && a.Node != b.Node
}

// observe stores the leader if it is newer than the present one or corrects it, and reports that.
func (l *leader) observe(hint *musterv1.LeaderHint) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if hint.GetAddress() == "" || l.hint != nil && compareLeaders(hint, l.hint) <= 0 && !corrects(hint, l.hint) {
		return false
	}
	l.hint, l.suspect = hint, false
	if l.replaced != nil {
		close(l.replaced)
		l.replaced = nil
	}
	return true
}

// forget drops the newest leader, so that one of an earlier epoch can take its place.
func (l *leader) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hint, l.suspect = nil, false
}

// newest returns the newest leader, suspect or not. It is nil before any is known.
func (l *leader) newest() *musterv1.LeaderHint {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hint
}

// watch returns the newest leader and a channel that is closed when there is a newer one.
func (l *leader) watch() (*musterv1.LeaderHint, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.replaced == nil {
		l.replaced = make(chan struct{})
	}
	return l.hint, l.replaced
}

// address returns the address of the leader. It is empty if none is known or the newest is suspect.
func (l *leader) address() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.suspect {
		return ""
	}
	return l.hint.GetAddress()
}

// setSuspect marks the newest leader if it has this address.
func (l *leader) setSuspect(address string, suspect bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hint != nil && l.hint.GetAddress() == address {
		l.suspect = suspect
	}
}

// learn takes the number and the leader from a refusal. It reports whether that leader is newer
// than the one known before.
func (c *Client) learn(refusal *musterv1.Refusal) bool {
	c.observeNumber(refusal.GetNumber())
	return c.follow(refusal.GetLeader())
}

// follow adopts a leader if it is newer than the one known before, and reports whether it is.
func (c *Client) follow(hint *musterv1.LeaderHint) bool {
	if c.servers.add(hint.GetAddress()) != nil || !c.leader.observe(hint) {
		return false
	}
	c.servers.redialNow(hint.GetAddress())
	return true
}

// leaderReply is the reply of one server to the question who leads.
type leaderReply struct {
	server   string
	answered bool
	leader   *musterv1.LeaderHint // nil if the server knows none
}

// queryLeader queries one server after a pause.
func (c *Client) queryLeader(ctx context.Context, server string, pause time.Duration) leaderReply {
	reply := leaderReply{server: server}
	if sleep(ctx, pause) != nil {
		return reply
	}
	conn, err := c.servers.connect(ctx, server)
	if err != nil {
		return reply
	}
	answer, err := newCluster(conn).FindLeader(ctx, &musterv1.FindLeaderRequest{})
	reply.answered, reply.leader = err == nil, answer.GetLeader()
	return reply
}

// search describes how findLeader queries the servers.
type search struct {
	name    string
	timeout time.Duration
	// rest is the time that the other servers have after the first answer. One that hangs must not
	// delay the next search.
	rest time.Duration
	// headStart is the time by which the last leader is queried before the others.
	headStart time.Duration
	// follower, if not empty, gets the head start instead. A leader that it names counts as confirmed.
	follower string
	// untilNewer ends the search when a server names a leader that is newer than the known one.
	untilNewer bool
	// objections is the time that the other servers have to name a newer leader after one has
	// confirmed that it leads. If it is 0, the first confirmation ends the search.
	objections time.Duration
	// trust clears the suspicion against a leader that confirms that it leads.
	trust bool
}

var (
	// poll is for calls that wait for a new leader.
	poll = search{name: "poll", timeout: 100 * time.Millisecond, rest: 30 * time.Millisecond, untilNewer: true, objections: 30 * time.Millisecond}
	// anyLeader avoids queries to other servers if the last leader still leads.
	anyLeader = search{name: "any", timeout: 750 * time.Millisecond, rest: 250 * time.Millisecond, headStart: 30 * time.Millisecond, trust: true}
	// newestLeader is for members. They stay with a leader for long, so it must be the right one.
	newestLeader = search{name: "newest", timeout: 750 * time.Millisecond, rest: 250 * time.Millisecond, objections: 100 * time.Millisecond, trust: true}
)

// findLeader queries the servers who leads, and follows the newest leader that they name. It
// returns that leader, unless a newer one was known before, and whether the leader itself confirmed
// it.
func (c *Client) findLeader(ctx context.Context, s search) (best *musterv1.LeaderHint, confirmed bool) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	queries := &leaderQueries{
		client:  c,
		replies: make(chan leaderReply, 2*maxServers), // late replies do not block
		named:   make(map[string]*musterv1.LeaderHint),
	}
	defer queries.goroutines.Wait()
	defer cancel()
	queries.startAll(ctx, s)

	var timeout <-chan time.Time
	objecting := false // a leader has confirmed that it leads
	for queries.pending > 0 {
		var reply leaderReply
		select {
		case <-ctx.Done():
			return best, confirmed
		case <-timeout:
			return best, confirmed
		case reply = <-queries.replies:
		}
		queries.pending--
		if timeout == nil && reply.answered {
			timeout = time.After(s.rest)
		}
		queries.named[reply.server] = reply.leader
		newer := c.follow(reply.leader)
		if reply.leader == nil || compareLeaders(reply.leader, c.leader.newest()) < 0 {
			continue
		}
		if best == nil || compareLeaders(reply.leader, best) > 0 || corrects(reply.leader, best) {
			best = reply.leader
			c.leader.witness.Store(&reply.server)
		}
		if reply.server == s.follower {
			return best, true
		}
		confirmed = queries.hasConfirmed(best)
		if confirmed && s.trust {
			c.leader.setSuspect(best.GetAddress(), false)
		}
		switch {
		case newer && s.untilNewer, confirmed && s.objections == 0:
			return best, confirmed
		case confirmed && !objecting:
			objecting = true
			timeout = time.After(s.objections)
		default:
			queries.start(ctx, best.GetAddress(), 0) // the search may not have included this server
		}
	}
	return best, confirmed
}

// leaderQueries are the queries of one search. The fields belong to the goroutine of findLeader.
type leaderQueries struct {
	client     *Client
	goroutines sync.WaitGroup
	replies    chan leaderReply
	pending    int // queries whose reply was not read yet
	// named has an entry for each queried server. It is nil until that server has named a leader.
	named map[string]*musterv1.LeaderHint
}

// startAll queries all known servers. The search may give one of them a head start.
func (q *leaderQueries) startAll(ctx context.Context, s search) {
	var pause time.Duration
	first := cmp.Or(s.follower, q.client.leader.newest().GetAddress())
	if first != "" && s.headStart > 0 {
		q.start(ctx, first, 0)
		pause = jitter(s.headStart)
	}
	for _, server := range q.client.servers.all() {
		q.start(ctx, server, pause)
	}
}

// start queries a server after a pause, unless the search has included it already.
func (q *leaderQueries) start(ctx context.Context, server string, pause time.Duration) {
	if _, queried := q.named[server]; queried {
		return
	}
	q.named[server] = nil
	q.pending++
	q.goroutines.Go(func() { q.replies <- q.client.queryLeader(ctx, server, pause) })
}

// hasConfirmed reports whether the server at the address of a leader has named that leader itself.
func (q *leaderQueries) hasConfirmed(leader *musterv1.LeaderHint) bool {
	own := q.named[leader.GetAddress()]
	return own != nil && compareLeaders(own, leader) == 0 && !corrects(own, leader)
}

// findLeaderShared is findLeader for members and calls. Many of them lose a leader at once, so they
// share a search instead of multiplying the load on the next leader. The search goes on when the
// context of one caller ends.
func (c *Client) findLeaderShared(ctx context.Context, s search) (best *musterv1.LeaderHint, confirmed bool) {
	type result struct {
		best      *musterv1.LeaderHint
		confirmed bool
	}
	shared := c.searches.DoChan(s.name, func() (any, error) {
		best, confirmed := c.findLeader(c.ctx, s)
		return result{best, confirmed}, nil
	})
	select {
	case answer := <-shared:
		found := answer.Val.(result)
		return found.best, found.confirmed
	case <-ctx.Done():
		return nil, false
	}
}

// awaitOtherLeader polls while a call waits for the server at an address. It reports true when
// another one leads: a successor is elected long before the call to a hung leader times out.
// forwardsTo is the leader to which that server may have passed the call; it may be empty.
// blindWrite means that the call is a write that was sent before any leader was known.
func (c *Client) awaitOtherLeader(ctx context.Context, address, forwardsTo string, blindWrite *atomic.Bool) bool {
	for began := time.Now(); ; {
		c.pollBeside(ctx, address)
		leader, waited := c.leader.address(), firstHang+time.Since(began)
		forwarding := false
		if blindWrite.Load() {
			forwardsTo = cmp.Or(forwardsTo, leader)
			forwarding = leader == forwardsTo && waited < forwardTimeout
		}
		if leader != "" && !forwarding && (leader != address || leader != cmp.Or(forwardsTo, address)) {
			return true
		}
		// A quarter of the time that the call has waited, so that polling adds at most that much.
		if sleep(ctx, jitter(min(waited/4, longestHang))) != nil {
			return false
		}
	}
}

// pollBeside polls for a call that waits for the server at an address. If that server has just
// confirmed that it leads, it is only busy, and more polls of waiting calls would add to its load.
func (c *Client) pollBeside(ctx context.Context, address string) {
	if last := c.busyLeader.Load(); last != nil && last.address == address && time.Since(last.at) < firstHang {
		return
	}
	best, confirmed := c.findLeaderShared(ctx, poll)
	switch {
	case !confirmed:
	case best.GetAddress() == address:
		c.busyLeader.Store(&confirmation{address, time.Now()})
	default:
		c.leader.setSuspect(best.GetAddress(), false)
	}
}

// confirmation is when a server has said that it leads.
type confirmation struct {
	address string
	at      time.Time
}
