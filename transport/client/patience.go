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

// declarePatience returns the context for a session of a member with these timeouts. The members of
// a client share its connections, so one with a short lease ends the patience of all.
func (c *Client) declarePatience(ctx context.Context, t *musterv1.Timeouts) context.Context {
	if time.Duration(t.GetLeaseNs()-t.GetReportIntervalNs()) < patientMargin {
		c.impatient.Store(true)
	}
	if c.impatient.Load() {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpcstatus.PatientKey, "1")
}

// patience returns the time that members add to their waits for a server. It is 0 unless the last
// leader has announced a large fleet.
func (c *Client) patience() time.Duration {
	if c.impatient.Load() {
		return 0
	}
	return 2 * (rpcstatus.FrameInterval(c.reconnect.announced()) - rpcstatus.MinFrameInterval)
}

const (
	// redialsPerReturn relates the two windows that a leader announces. Only that for redials grows
	// with the fleet without a bound.
	redialsPerReturn = 4
	// maxReturnWindow bounds returnWindow for members with long leases.
	maxReturnWindow = 30 * time.Second
	// maxDoublings is enough to reach that from the least window of a large fleet.
	maxDoublings = 7
)

// returnWindow returns the time over which members of a large fleet spread their next attempts; 0
// in a small one. It doubles with each attempt that has failed. At a constant rate, those would
// take all the time that an election and the other attempts need. left is from leaseLeft.
func (c *Client) returnWindow(left time.Duration, failures int) time.Duration {
	if c.patience() == 0 {
		return 0
	}
	window := max(c.reconnect.announced(), time.Duration(c.servers.redialMs.Load())*time.Millisecond/redialsPerReturn)
	return min(window<<min(failures, maxDoublings), maxReturnWindow, left/2)
}

// leaseLeft returns the time that a member has to return, given the rest of its lease by its own
// clock. After the end of that, haste is only of use if the cluster's clock has stopped for want of
// a leader. It stopped at most one interval after the last report.
func leaseLeft(own time.Duration, t *musterv1.Timeouts) time.Duration {
	if own > 0 {
		return own
	}
	return time.Duration(t.GetLeaseNs() - t.GetReportIntervalNs())
}

// silenceLimit returns how long a connection with sessions may receive nothing.
func (c *Client) silenceLimit() time.Duration { return maxSilence + c.patience() }

// memberSearch returns how members search for the leader.
func (c *Client) memberSearch() search {
	s := newestLeader
	s.timeout, s.rest = s.timeout+c.patience(), s.rest+c.patience()
	return s
}
