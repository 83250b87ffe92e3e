package members

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/rpcstatus"
)

const (
	// connections is the number of connections to the leader.
	connections = 8
	// longLease keeps members alive that never report.
	longLease = 10 * time.Minute
	// joinLimit limits a join with all its attempts, and retryPause is the time between two of them.
	joinLimit, retryPause = 30 * time.Second, 50 * time.Millisecond
	// parallel is how many members join or leave at the same time.
	parallel = 256
	// cleanupLimit limits the removal of everything that a client created.
	cleanupLimit = 2 * time.Minute
)

// Client creates worlds and members. It is safe for concurrent use.
type Client struct {
	Cluster *client.Cluster

	cfg client.Config
	sdk *client.Client

	mu     sync.Mutex
	leader string // address
	conns  []*grpc.ClientConn
	worlds []string
	joined []*musterv1.ProcRef
}

// Dial connects to the leader of a cluster. Close the client to remove what it created.
func Dial(ctx context.Context, cfg client.Config) (*Client, error) {
	debug.SetGCPercent(800) // collect less often, to leave the processors to local servers
	sdk, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	c := &Client{Cluster: sdk.Cluster(), cfg: cfg, sdk: sdk}
	if err := c.findLeader(ctx); err != nil {
		return nil, errors.Join(err, sdk.Close())
	}
	return c, nil
}

// findLeader connects to the leader unless the connections lead there already.
func (c *Client) findLeader(ctx context.Context) error {
	leader, err := c.Cluster.FindLeader(ctx)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if leader.GetAddress() == c.leader {
		return nil
	}
	for _, conn := range c.conns {
		_ = conn.Close() // calls in flight fail and are repeated
	}
	c.conns = nil
	c.leader = leader.GetAddress()
	for range connections {
		conn, err := c.cfg.NewConn(c.leader,
			// Fix the window sizes. With dynamic windows, gRPC sends a ping after nearly every message.
			grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(4<<20))
		if err != nil {
			return fmt.Errorf("connect to %s: %w", c.leader, err)
		}
		c.conns = append(c.conns, conn)
	}
	return nil
}

// service returns the API over connection i, modulo the number of connections.
func (c *Client) service(i int) musterv1grpc.MemberServiceClient {
	c.mu.Lock()
	defer c.mu.Unlock()
	return musterv1grpc.NewMemberServiceClient(c.conns[i%len(c.conns)])
}

// NewWorld creates an open world and returns its name. If the interval and the lease are 0, its
// members need not report.
func (c *Client) NewWorld(ctx context.Context, interval, lease time.Duration) (string, error) {
	if lease == 0 {
		interval, lease = 2*time.Second, longLease
	}
	name := "bench-" + rand.Text()[:10]
	c.mu.Lock()
	c.worlds = append(c.worlds, name)
	c.mu.Unlock()
	_, err := c.Cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Open: true}, OnFailure: musterv1.FailurePolicy_FAILURE_POLICY_KEEP,
		Timeouts: &musterv1.Timeouts{
			ReportIntervalNs: int64(interval), LeaseNs: int64(lease), DeliveryNs: int64(2 * longLease),
			EvictionNs: -1, ProcTimeoutNs: int64(time.Second), // -1 = never evict
		},
	}})
	return name, err
}

// newSilentWorld creates an open world whose members need not report.
func (c *Client) newSilentWorld(ctx context.Context) (string, error) { return c.NewWorld(ctx, 0, 0) }

// Join adds a member to a world. It retries while the cluster has no leader.
func (c *Client) Join(ctx context.Context, world string, rank int) (*musterv1.JoinResponse, error) {
	// The request has no deadline, as in the benchmark of etcd. This deadline bounds only retries.
	deadline := time.Now().Add(joinLimit)
	req := &musterv1.JoinRequest{
		World: world, Rank: uint32(rank), Key: "bench", Machine: "bench", Address: "tcp:bench:1",
		Nonce: nonce(world, uint32(rank)), Issued: c.sdk.Number(),
	}
	for {
		resp, err := c.service(rank).Join(ctx, req)
		if err == nil {
			c.mu.Lock()
			c.joined = append(c.joined, resp.GetProc())
			c.mu.Unlock()
			return resp, nil
		}
		if number := rpcstatus.Refusal(err).GetNumber(); number > req.Issued {
			req.Issued = number // a restore has raised the number of the state
		} else if !rpcstatus.Transient(err) {
			return nil, fmt.Errorf("join of rank %d: %w", rank, err)
		}
		time.Sleep(retryPause)
		findCtx, cancel := context.WithDeadline(ctx, deadline)
		findErr := c.findLeader(findCtx)
		cancel()
		if findErr != nil {
			return nil, fmt.Errorf("join of rank %d: %w", rank, err)
		}
	}
}

// JoinAll adds members with the ranks from 0 to n-1, and counts them in joined, which may be nil.
// It also returns the epoch that their session needs.
func (c *Client) JoinAll(ctx context.Context, world string, n int, joined *atomic.Int64) ([]*musterv1.ProcRef, uint64, error) {
	procs := make([]*musterv1.ProcRef, n)
	var epoch atomic.Uint64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for rank := range n {
		group.Go(func() error {
			resp, err := c.Join(ctx, world, rank)
			if err != nil {
				return err
			}
			procs[rank] = resp.GetProc()
			epoch.Store(resp.GetEpoch())
			if joined != nil {
				joined.Add(1)
			}
			return nil
		})
	}
	err := group.Wait()
	return procs, epoch.Load(), err
}

// nonce returns the value that authenticates a member. It is derived, so it need not be stored.
func nonce(world string, rank uint32) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%d", world, rank))
	return sum[:16]
}

// Disconnect closes the connections and leaves the members and their worlds in the cluster.
func (c *Client) Disconnect() error {
	for _, conn := range c.conns {
		_ = conn.Close() // nothing is in flight
	}
	return c.sdk.Close()
}

// Close removes all members and worlds that the client created, and closes the connections.
func (c *Client) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupLimit)
	defer cancel()
	var group errgroup.Group
	group.SetLimit(parallel)
	for i, p := range c.joined {
		group.Go(func() error {
			// An error does not matter: stopping the world removes the remaining members.
			_, _ = c.service(i).Leave(ctx, &musterv1.LeaveRequest{Proc: p, Issued: c.sdk.Number(), Nonce: nonce(p.GetWorld(), p.GetRank())})
			return nil
		})
	}
	_ = group.Wait()
	for _, world := range c.worlds {
		group.Go(func() error {
			_, err := c.Cluster.Stop(ctx, &musterv1.StopRequest{Worlds: []string{world}, Reason: "the benchmark is over"})
			if err == nil {
				_, err = c.Cluster.WaitWorld(ctx, world, 0, client.UntilEnded)
			}
			if err == nil {
				_, err = c.Cluster.DeleteWorld(ctx, &musterv1.DeleteWorldRequest{World: world})
			}
			if err != nil {
				return fmt.Errorf("remove world %s: %w", world, err)
			}
			return nil
		})
	}
	return errors.Join(group.Wait(), c.Disconnect())
}
