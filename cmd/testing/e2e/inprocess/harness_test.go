package inprocess

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/rpcstatus"
)

// Bubble runs a test of a cluster in virtual time.
func Bubble(t *testing.T, configure func(*node.Config), test func(t *testing.T, c *Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, configure)
		defer c.Close()
		test(t, c)
	})
}

// OneNode is Bubble with a single node, for tests that neither disturb nor compare nodes.
func OneNode(t *testing.T, configure func(*node.Config), test func(t *testing.T, c *Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, configure)
		defer c.Close()
		test(t, c)
	})
}

// LongBubble is Bubble for tests that let much time pass under one leader. The nodes exchange fewer
// heartbeats, which would take most of the test's processor time.
func LongBubble(t *testing.T, configure func(*node.Config), test func(t *testing.T, c *Cluster)) {
	Bubble(t, func(cfg *node.Config) {
		cfg.Timeout = time.Second
		if configure != nil {
			configure(cfg)
		}
	}, test)
}

// Within is a context that ends after d, and with the test.
func Within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

// Soon is a context for what must happen in reasonable time.
func Soon(t *testing.T) context.Context { return Within(t, Patience) }

// Reason is why a bare call was refused.
func Reason(err error) musterv1.Reason { return rpcstatus.Refusal(err).GetReason() }

// Sixteen makes a request id or a nonce of a name.
func Sixteen(name string) []byte { return []byte(fmt.Sprintf("%16s", name)) }

// CreateWorld creates a world whose procs join by themselves.
func CreateWorld(t *testing.T, cl *client.Client, name string, n uint32) *musterv1.UpsertWorldResponse {
	t.Helper()
	r, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{
		Spec: &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{Dims: []uint32{n}}, ProcsPerHost: 8},
	})
	require.NoError(t, err)
	return r
}

// CreateGang creates a world of programs and returns its generation. change may be nil.
func CreateGang(t *testing.T, cl *client.Client, world string, procs, perHost uint32, change func(*musterv1.UpsertWorldRequest)) uint64 {
	t.Helper()
	u := &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
		World: world, Shape: &musterv1.Shape{Dims: []uint32{procs}}, ProcsPerHost: perHost, Exec: &musterv1.Exec{Program: "train"},
	}}
	if change != nil {
		change(u)
	}
	r, err := cl.Cluster().UpsertWorld(Soon(t), u)
	require.NoError(t, err)
	return r.Generation
}

// LiveGang is CreateGang, and waits until the world is live.
func (c *Cluster) LiveGang(t *testing.T, cl *client.Client, world string, procs, perHost uint32, edit func(*musterv1.UpsertWorldRequest)) {
	t.Helper()
	CreateGang(t, cl, world, procs, perHost, edit)
	c.AwaitStatus(world, Live)
}

// Join makes a member that reports by itself and ends when it is asked to.
func Join(t *testing.T, cl *client.Client, world string, rank uint32) *client.Member {
	t.Helper()
	return JoinWith(t, cl, client.MemberConfig{World: world, Rank: rank, Key: fmt.Sprint("key-", rank)})
}

// JoinWith is Join with any configuration. Without a key the member gets its world's name as one.
func JoinWith(t *testing.T, cl *client.Client, cfg client.MemberConfig) *client.Member {
	t.Helper()
	cfg.Key, cfg.Machine = cmp.Or(cfg.Key, cfg.World), cmp.Or(cfg.Machine, "machine")
	m, err := cl.Join(Soon(t), cfg)
	require.NoError(t, err)
	return m
}

// JoinMute makes a member that never reports and never answers. Its nonce is made of its key.
func JoinMute(t *testing.T, c *Cluster, j *musterv1.JoinRequest) *musterv1.ProcRef {
	t.Helper()
	j.Key, j.Machine = cmp.Or(j.Key, "mute"), "mute"
	j.Nonce, j.Issued = Sixteen(j.Key), c.View().Number
	r, err := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader())).Join(Soon(t), j)
	require.NoError(t, err)
	return r.Proc
}

// StopWorld begins to stop a world. It returns the operation.
func StopWorld(t *testing.T, cl *client.Client, world string) uint64 {
	t.Helper()
	r, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{Worlds: []string{world}, Reason: "enough"})
	require.NoError(t, err)
	return r.Operation
}

// StopTold is a Handler that reports which rank was told to stop, and then needs three seconds.
type StopTold struct {
	Rank uint32
	Told chan uint32
}

// Stop does that.
func (h StopTold) Stop(ctx context.Context, _ *musterv1.StopOrder) client.StopOutcome {
	h.Told <- h.Rank
	select {
	case <-time.After(3 * time.Second):
	case <-ctx.Done():
	}
	return client.StopOutcome{ActorsStopped: 1}
}
