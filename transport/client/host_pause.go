package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc/connectivity"

	musterv1 "muster/proto/muster/v1"
)

// A host with the feature "pause" pauses its runs when its lease has ended. Member.Lease is not
// enough for that: a join renews it before the host has learned which runs have lost their ranks.
// So a session makes a Grant only after the verdicts on its hello.

// PauseHandler is a HostHandler that follows SpawnOrder.Pause. Its methods may be called while
// another method runs, and must return soon.
type PauseHandler interface {
	// RenewLease is called whenever a leader has confirmed the runs for which Rank.HoldsRank is true.
	RenewLease(Grant)
	// KillRank kills a run that may have a successor, without a stop signal. StopRank follows.
	KillRank(rank *Rank, reason string)
}

// Grant is the answer of a leader on which the runs of a host may go on.
type Grant struct {
	// End is that of the lease, as for Member.Lease. Lease is its length.
	End   time.Time
	Lease time.Duration
	// Confirmed is the highest order whose confirmation the cluster has committed.
	Confirmed uint64
	// Extension is what a stopping leader has added to the lease: see Tick.stopping.
	Extension time.Duration
	// Voters are the addresses for Client.IsOut.
	Voters []string
	// Settings must not be changed.
	Settings *musterv1.MemberSettings
}

// grant renews the lease of the runs, from the time when an acknowledged message was sent.
func (s *session) grant(sent time.Time) {
	s.grantedFrom = sent
	s.repeatGrant()
}

// repeatGrant tells the handler the present grant of this session, if it has one.
func (s *session) repeatGrant() {
	m := s.member
	handler, pauses := m.cfg.Host.(PauseHandler)
	if !pauses || s.grantedFrom.IsZero() {
		return
	}
	voters := s.settings.GetVoters()
	if len(voters) == 1 { // the only server may not know the address at which it is reached
		voters = []string{s.address}
	}
	lease, extension := time.Duration(m.Timeouts().GetLeaseNs()), time.Duration(s.settings.GetExtensionNs())
	handler.RenewLease(Grant{
		End: s.grantedFrom.Add(lease - m.client.suspended()), Lease: lease, Confirmed: s.committedOrder,
		Extension: extension, Voters: voters, Settings: s.settings,
	})
	if number := s.settings.GetExtension(); number != 0 && extension == 0 {
		m.host.endExtension(number)
	}
}

// endExtension tells the cluster in another hello that the host has given an extension up.
func (h *hosting) endExtension(number uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.endedExtension != number {
		h.endedExtension = number
		h.dropOrders()
	}
}

func (h *hosting) lastEndedExtension() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.endedExtension
}

// HoldsRank reports whether no verdict has ended the run. A paused run may only go on if it does.
func (r *Rank) HoldsRank() bool {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	return !r.dismissed
}

// Resumed reports that the run goes on after a pause. It does not block.
func (r *Rank) Resumed(paused time.Duration) {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	r.paused = max(paused, 1)
	r.host.poke()
}

// takePause returns the length of a pause that the cluster has yet to hear of; 0 if there is none.
func (h *hosting) takePause(order uint64) (paused time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.runs[order]; r != nil {
		paused, r.paused = r.paused, 0
	}
	return paused
}

const wasReplaced = "the rank may run on another host"

// killReplaced kills the selected runs before it returns, so that no later grant reaches them.
func (h *hosting) killReplaced(selects func(*Rank) bool) {
	h.mu.Lock()
	reason := h.withAbsence(wasReplaced)
	var running []*Rank
	for _, r := range h.sorted() {
		if !selects(r) || r.replaced {
			continue
		}
		r.dismissed, r.replaced = true, true
		if r.exit != nil || !r.spawned {
			h.exited(r, neverStarted())
			continue
		}
		r.stopping = true
		running = append(running, r)
		h.push(func() { h.end(r, 0, reason) }) // it may be starting at this moment
	}
	h.reportIfNoneIsReplaced()
	h.mu.Unlock()
	if handler, ok := h.handler.(PauseHandler); ok {
		for _, r := range running {
			handler.KillRank(r, reason)
		}
	}
}

// reportIfNoneIsReplaced opens another session once the cluster has the exits of all replaced runs.
// Its hello ends the wait of their successors. An earlier hello might list such a run without its
// exit, and get the same verdict again. h.mu must be held.
func (h *hosting) reportIfNoneIsReplaced() {
	if !slices.ContainsFunc(h.sorted(), func(r *Rank) bool { return r.replaced }) {
		h.dropOrders()
	}
}

// IsOut reports whether the voter at an address shows that it supports no leader of a cluster. It
// does if it refuses connections, has no leader, or belongs to a cluster that has begun empty in
// its place. Silence shows nothing, and neither does a mere rejection of this client. The result is
// never older than the call.
func (c *Client) IsOut(ctx context.Context, address, clusterID string) bool {
	if c.servers.add(address) != nil {
		return false
	}
	if !c.servers.isReady(address) { // gRPC would repeat the result of its last dial
		probe, err := c.dial(ctx, address)
		if err != nil {
			return errors.Is(err, syscall.ECONNREFUSED)
		}
		_ = probe.Close()
		c.servers.redialNow(address)
	}
	conn, err := c.servers.connect(ctx, address)
	if err != nil {
		return false
	}
	answer, err := newCluster(conn).FindLeader(ctx, &musterv1.FindLeaderRequest{})
	refusal := RefusalOf(err)
	other := cmp.Or(answer.GetOriginalClusterId(), refusal.GetOriginalClusterId())
	return answer.GetIsLeaderless() || refusal.GetIsLeaderless() || (other != "" && other != clusterID)
}

// isReady reports whether the client has a connection to a server.
func (s *servers) isReady(address string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	server := s.byAddress[address]
	return server != nil && server.conn.GetState() == connectivity.Ready
}
