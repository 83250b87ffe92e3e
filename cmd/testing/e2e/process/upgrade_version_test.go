package process

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// uncheckedConn connects to a server as root, without the checks of the SDK.
func uncheckedConn(t *testing.T, s *Server) *grpc.ClientConn {
	keys := tlsconf.FileKeyring(tlsconf.UserSecretPath())
	require.NoError(t, keys.Reload())
	root := tlsconf.Client{Protocol: tlsconf.ProtocolCluster, Keys: keys, Name: tlsconf.RootName("test", "here")}
	conn, err := grpc.NewClient("passthrough:///"+s.Address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			plain, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
			if err != nil {
				return nil, err
			}
			return root.Handshake(ctx, plain, address)
		}))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// TestUpgrade_NewRequests: a world that needs a feature is refused until the rules have moved. Then
// it only gets agents that have the feature, also one that was upgraded before the servers.
func TestUpgrade_NewRequests(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := clusterOfVersion1(t)
	old := startInstalledAgent(t, c, oldRelease(t), "old")
	startInstalledAgent(t, c, Binary(t), "early")
	create := []string{"world", "create", "w", "--procs", "4", "--procs-per-host", "2", "--needs", "fencing", "--", "true"}
	refused := func(remedy string) {
		t.Helper()
		code, _, errs := c.Muster(create...)
		require.Equal(t, 1, code)
		require.Contains(t, errs, "the field spec.needs requires rules of version 2, and the cluster follows version 1; "+remedy)
	}
	refused("upgrade or start n1, n2, n3, then activate them")
	_, _, errs := c.Muster("access", "add", "guest", "--role", "reader", "--lasting", "--ttl", "1h")
	require.Contains(t, errs, "--ttl stands still while the servers are down")

	leader := c.Leader()
	for _, s := range c.Servers {
		if s != leader {
			c.restartWith(s, Binary(t))
		}
	}
	c.succeeds("cluster", "transfer-leader")
	refused("upgrade or start " + leader.Name + ", then")
	_, err := musterv1grpc.NewSystemServiceClient(uncheckedConn(t, c.Leader())).UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{
		Meta: &musterv1.RequestMeta{Id: make([]byte, 16), Issued: c.Status().GetState().GetNumber()},
		Spec: &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{1}}, Needs: []string{"fencing"}},
	})
	require.Equal(t, musterv1.Reason_REASON_UNSUPPORTED, rpcstatus.Refusal(err).GetReason(), "%v", err)
	late := startInstalledAgent(t, c, Binary(t), "late") // a new leader and an old follower apply its join
	c.RequireConverged()
	require.NotContains(t, c.succeeds("hosts", "late", "-o", "json"), "fencing")
	require.Zero(t, late.Stop())

	c.restartWith(leader, Binary(t))
	c.beginNewRules()
	require.Contains(t, c.succeeds("access", "list", "-o", "json"), "untilUnixMs")
	c.succeeds(create...)
	c.Eventually("the reason", func() bool {
		return strings.Contains(c.succeeds("explain", "w"), "waits for 1 of 2 hosts; the pool has 2 hosts: 1 whose agent lacks the feature fencing")
	})
	old.reload(Binary(t))
	c.wait(t, 0, "w", "completed")
	c.RequireConverged()
}

// TestTTL_CountsWhileServersAreDown: with real servers, which lose their clocks.
func TestTTL_CountsWhileServersAreDown(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const ttl = 4 * time.Second
	c := New(t)
	token := c.must("access", "add", "guest", "--role", "operator", "--lasting", "--ttl", ttl.String())
	ended := time.After(ttl + 10*time.Millisecond)
	for _, s := range c.Servers {
		s.Kill()
	}
	<-ended // the calendar itself is under test
	c.startAll()
	guest, err := client.New(client.Config{Servers: strings.Split(c.Addresses(), ","), Token: token})
	require.NoError(t, err)
	defer guest.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = guest.Cluster().View(ctx, &musterv1.ViewRequest{})
	require.ErrorContains(t, err, "the access of guest has expired")
}
