package client

import (
	"context"
	"time"

	"google.golang.org/grpc/metadata"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// The leader of a large fleet is slow while its members reconnect. If they gave up as early as in a
// small one, their searches and new sessions would keep it slow.

// patientMargin is the least time between a due report and the end of the lease that lets a member
// be patient. It must be enough to notice a hung leader, to find the next, and to wait for a turn.
const patientMargin = 8 * time.Second

// veryPatientMargin is that time for rpcstatus.VeryPatient. Orders must be able to wait as long.
const veryPatientMargin = 20 * time.Second

// declarePatience returns the context for a session of a member with these timeouts. The members of
// a client share its connections, so one with a short lease ends the patience of all.
func (c *Client) declarePatience(ctx context.Context, t *musterv1.Timeouts) context.Context {
	margin := time.Duration(t.GetLeaseNs() - t.GetReportIntervalNs())
	if min(margin, time.Duration(t.GetDeliveryNs())) < veryPatientMargin {
		c.hurried.Store(true)
	}
	if margin < patientMargin {
		c.impatient.Store(true)
	}
	switch {
	case c.impatient.Load():
		return ctx
	case c.hurried.Load():
		return metadata.AppendToOutgoingContext(ctx, rpcstatus.PatientKey, "1")
	}
	return metadata.AppendToOutgoingContext(ctx, rpcstatus.PatientKey, rpcstatus.VeryPatient)
}

// patience returns the time that members add to their waits for a server. It is 0 unless the last
// leader has announced a large fleet.
func (c *Client) patience() time.Duration {
	if c.impatient.Load() {
		return 0
	}
	interval := rpcstatus.FrameInterval(c.reconnect.announced())
	if !c.hurried.Load() {
		interval = rpcstatus.LongFrameInterval(c.reconnect.announced())
	}
	return 2 * (interval - rpcstatus.MinFrameInterval)
}

const (
	// A leader caps the window for returns at its grace, but not the one for redials, which is this
	// many times as wide. So the latter gives the window that the size of the fleet calls for.
	redialsPerReturn = 4
	// maxReturnWindow bounds returnPause for members with long leases.
	maxReturnWindow = 30 * time.Second
	// maxDoublings is enough to reach maxReturnWindow from the least window of a large fleet.
	maxDoublings = 7
	// A member waits for at most this part of a lease that has ended by its own clock.
	lapsedLeaseShare = 8
)

// returnPause returns how long a member waits before its next attempt. left is the rest of its
// lease. In a large fleet the window doubles with each attempt that has failed. At a constant rate,
// those would take all the time that an election and the other attempts need.
func (c *Client) returnPause(t *musterv1.Timeouts, left time.Duration, failures int) time.Duration {
	if c.patience() == 0 {
		return c.reconnect.pause(t, 0)
	}
	announced, limit := c.reconnect.announced(), left/2
	if left <= 0 {
		// The cluster's clock stops without a leader, so the lease may still hold there. The next
		// leader's grace covers the announced window.
		limit = max(announced, time.Duration(t.GetLeaseNs())/lapsedLeaseShare)
	}
	window := max(announced, time.Duration(c.servers.redialMs.Load())*time.Millisecond/redialsPerReturn)
	window = min(window<<min(failures, maxDoublings), maxReturnWindow, limit)
	return min(c.reconnect.pause(t, window), limit) // another member may have drawn the turn
}

// silenceLimit returns how long a connection with sessions may receive nothing.
func (c *Client) silenceLimit() time.Duration { return maxSilence + c.patience() }

// leaseEndsInSilence reports whether a very patient member cannot afford one more silence. Its
// maxSilences take longer than veryPatientMargin.
func (m *Member) leaseEndsInSilence() bool {
	left := time.Until(m.Lease())
	return !m.client.hurried.Load() && left > 0 && left < m.client.silenceLimit()
}

// maxSearchPatience is short, since a search may wait that long for a leader that hangs.
const maxSearchPatience = 2 * time.Second

// memberSearch returns how members search for the leader.
func (c *Client) memberSearch() search {
	s := newestLeader
	patience := min(c.patience(), maxSearchPatience)
	s.timeout, s.rest = s.timeout+patience, s.rest+patience
	return s
}
