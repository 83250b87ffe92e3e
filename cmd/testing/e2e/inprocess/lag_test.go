package inprocess

import (
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// stuckLog delays its writes. Its node still gets the heartbeats of the leader.
type stuckLog struct {
	*raft.InmemStore
	delay atomic.Int64
}

func (l *stuckLog) StoreLogs(logs []*raft.Log) error {
	time.Sleep(time.Duration(l.delay.Load()))
	return l.InmemStore.StoreLogs(logs)
}

// lastingToken returns the token of a new reader, without waiting for the followers.
func lastingToken(t *testing.T, c *Cluster, name string) client.Config {
	t.Helper()
	token := tlsconf.NewToken(tlsconf.KindIdentity, Secret.Fingerprint())
	_, err := c.viewClient().Cluster().Invite(Soon(t), &musterv1.InviteRequest{Name: name, Grant: &musterv1.Grant{Role: Reader}, TokenHash: token.Hash()})
	require.NoError(t, err)
	return client.Config{Token: token.Text()}
}

// TestLag_NoValidCredentialIsCalledInvalid: a follower that is behind asks callers to retry, over
// each protocol. Once it has caught up, it accepts them, and refuses wrong ones at the first call.
func TestLag_NoValidCredentialIsCalledInvalid(t *testing.T) {
	logs := map[string]*stuckLog{}
	Bubble(t, func(cfg *node.Config) {
		logs[cfg.Name] = &stuckLog{InmemStore: raft.NewInmemStore()}
		cfg.Storage, cfg.OpenMetrics = raftnodetest.NewStorageOn(cfg.Name, logs[cfg.Name]), false
		cfg.Timeout = 5 * time.Second
	}, func(t *testing.T, c *Cluster) {
		a := NewAgent().Join(t, c, "a")
		follower, web := c.Members[(slices.Index(c.Members, c.Leader())+1)%3], newBrowser(t, c, "https://muster")
		c.RequireConverged()
		view := func(as client.Config) error {
			return call(t, c.ConnAs(as, follower), &musterv1.ViewRequest{Stale: true})
		}
		watch := func(as client.Config) error {
			stream, err := musterv1grpc.NewSystemServiceClient(c.ConnAs(as, follower)).Watch(Soon(t), &musterv1.WatchRequest{From: 1})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		}
		post := func(want int, as client.Config) {
			web.post(want, musterv1grpc.SystemService_View_FullMethodName, "{}", "Authorization", "Bearer "+as.Token)
		}

		logs[follower.Name].delay.Store(int64(4 * time.Second))
		ann := lastingToken(t, c, "ann")
		CreateGang(t, c.viewClient(), "w", 1, 1, nil)
		c.AwaitStatus("w", Live)
		require.Equal(t, musterv1.Reason_REASON_NO_LEADER, Reason(watch(a.Pass(0))))
		require.Equal(t, musterv1.Reason_REASON_NO_LEADER, Reason(view(ann)))
		require.Equal(t, musterv1.Reason_REASON_NO_LEADER, Reason(watch(ann)))
		post(http.StatusServiceUnavailable, ann)

		logs[follower.Name].delay.Store(0)
		c.RequireConverged()
		require.NoError(t, view(ann))
		require.NoError(t, watch(a.Pass(0)))
		wrong := client.Config{Token: tlsconf.NewToken(tlsconf.KindIdentity, Secret.Fingerprint()).Text()}
		require.Equal(t, musterv1.Reason_REASON_UNKNOWN_CALLER, Reason(view(wrong)))
		require.Equal(t, musterv1.Reason_REASON_UNKNOWN_CALLER, Reason(watch(wrong)))
		post(http.StatusUnauthorized, wrong)

		// Even a healthy follower learns of a commit after the caller does.
		for i := range 5 {
			post(http.StatusOK, lastingToken(t, c, fmt.Sprint("web", i)))
			require.False(t, client.Unrecognized(view(lastingToken(t, c, fmt.Sprint("grpc", i)))))
		}
	})
}
