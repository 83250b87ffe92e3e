package inprocess

import (
	"bytes"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// voucher is a host that may vouch for the members of the group research.
type voucher struct {
	t       *testing.T
	cluster *client.Cluster
	// lifetime is that of its tokens. Short ones save the tests processor time.
	lifetime time.Duration
}

func (c *Cluster) newVoucher(t *testing.T, name string) *voucher {
	t.Helper()
	_, err := c.Client().Cluster().SetGroupRule(Soon(t), &musterv1.SetGroupRuleRequest{Group: "research", Role: Operator, Team: "lab"})
	require.NoError(t, err)
	host := c.Take(c.Invite(&musterv1.InviteRequest{Name: name, Grant: &musterv1.Grant{Role: HostRole, Logins: true}}))
	return &voucher{t: t, cluster: c.ClientAs(host, name).Cluster()}
}

func (v *voucher) try(user string) (client.Config, error) {
	q := &musterv1.VouchRequest{UnixUser: user, Groups: []string{"users", "research"}, LifetimeNs: int64(v.lifetime)}
	r, err := v.cluster.Vouch(Soon(v.t), q)
	return client.Config{Token: r.GetToken()}, err
}

func (v *voucher) logIn(user string) client.Config {
	v.t.Helper()
	login, err := v.try(user)
	require.NoError(v.t, err)
	return login
}

// awaitAccepted waits until each node accepts a token. A node may ask for a retry, but never calls
// the token unknown.
func (c *Cluster) awaitAccepted(t *testing.T, as client.Config) {
	t.Helper()
	for _, m := range c.Running() {
		conn := c.ConnAs(as, m)
		c.Eventually("an answer of "+m.Name, func() bool {
			err := call(t, conn, &musterv1.ViewRequest{Stale: true})
			require.NotEqual(t, unknown, Reason(err), "%v", err)
			return err == nil
		})
	}
}

// watchUntilEnd opens a watch on one node, and delivers the error with which it ends.
func (c *Cluster) watchUntilEnd(t *testing.T, as client.Config, m *Member) <-chan error {
	t.Helper()
	stream, err := musterv1grpc.NewSystemServiceClient(c.ConnAs(as, m)).Watch(t.Context(), &musterv1.WatchRequest{})
	require.NoError(t, err)
	_, err = stream.Recv()
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() {
		for err == nil {
			_, err = stream.Recv()
		}
		ended <- err
	}()
	return ended
}

func TestUnixLogin_EveryNodeVerifiesTheToken(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		host := c.newVoucher(t, "gate")
		host.lifetime = 20 * time.Second
		c.Network.SetDelay(5 * time.Millisecond) // so the followers lack the identity at first
		ann := host.logIn("ann")
		c.awaitAccepted(t, ann)

		before := c.View().Number
		for range 20 {
			host.logIn("ann")
		}
		require.Equal(t, before, c.View().Number, "later logins are not commands")

		file := saved(t, c)
		c.ReplaceLeader()
		require.NoError(t, restore(Soon(t), c.Client(), file))
		c.awaitAccepted(t, ann)

		time.Sleep(22 * time.Second)
		for _, m := range c.Members {
			conn := c.ConnAs(ann, m)
			for range 15 { // wrong credentials would close the connection
				err := call(t, conn, &musterv1.ViewRequest{})
				require.ErrorContains(t, err, "has expired")
				require.True(t, client.Unrecognized(err), "a new token helps")
			}
			require.NotContains(t, alarmsOf(m), "refuses")
		}
		c.awaitAccepted(t, host.logIn("ann"))
	})
}

func TestUnixLogin_StreamsLastWhileTheHostRenews(t *testing.T) {
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		host, other := c.newVoucher(t, "gate"), c.newVoucher(t, "other")
		host.lifetime = 6 * time.Second
		a, ann := joinExecHost(t, c, "a", "resume", "unix-users"), host.logIn("ann")
		c.LiveGang(t, c.ClientAs(ann, "gate"), "w", 1, 1, nil)
		ann = host.logIn("ann")
		c.awaitAccepted(t, ann)
		shell := startExec(t, c.ClientAs(ann, "gate"), execOf("w", 0, "cat"))
		onLeader, onFollower := c.watchUntilEnd(t, ann, c.Leader()), c.watchUntilEnd(t, ann, c.Others(c.Leader())[0])
		lease, err := musterv1grpc.NewJobServiceClient(c.ConnAs(ann, c.Leader())).Attend(t.Context(), &musterv1.AttendRequest{Lease: Sixteen("lease")})
		require.NoError(t, err)
		_, err = lease.Recv()
		require.NoError(t, err)
		leaseEnded := make(chan error, 1)
		go func() { leaseEnded <- lease.RecvMsg(&musterv1.AttendResponse{}) }()

		for i := range 8 {
			time.Sleep(2 * time.Second)
			host.logIn("ann")
			requireEcho(t, shell, 100+i, nil)
		}
		require.Empty(t, onLeader)
		require.Len(t, onFollower, 1, "that node has seen no newer token")
		require.True(t, rpcstatus.Transient(<-onFollower))

		other.logIn("ann") // a token from another host prolongs nothing
		time.Sleep(9 * time.Second)
		require.Len(t, onLeader, 1)
		require.Empty(t, leaseEnded)
		_, _, err = shell.Next(Soon(t))
		require.Error(t, err)
		require.EqualValues(t, 1, a.started.Load())

		require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.RevokeRequest{Name: "ann"}))
		time.Sleep(time.Second)
		require.Len(t, leaseEnded, 1)
	})
}

func TestUnixLogin_EndsAtOnce(t *testing.T) {
	for name, row := range map[string]struct {
		request func(*client.Cluster, *testing.T) error
		want    string
	}{
		"revoked": {func(root *client.Cluster, t *testing.T) error {
			_, err := root.Revoke(Soon(t), &musterv1.RevokeRequest{Name: "ann"})
			return err
		}, "ann was revoked"},
		"rule removed": {func(root *client.Cluster, t *testing.T) error {
			_, err := root.SetGroupRule(Soon(t), &musterv1.SetGroupRuleRequest{Group: "research", Remove: true})
			return err
		}, "no longer has access"},
		"right withdrawn": {func(root *client.Cluster, t *testing.T) error {
			hash := tlsconf.NewToken(tlsconf.KindInvitation, "").Hash()
			_, err := root.Invite(Soon(t), &musterv1.InviteRequest{Name: "gate", Grant: &musterv1.Grant{Role: HostRole}, InvitationHash: hash, NoLogins: true})
			return err
		}, "no longer vouches"},
	} {
		t.Run(name, func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, c *Cluster) {
				host := c.newVoucher(t, "gate")
				ann := host.logIn("ann")
				c.awaitAccepted(t, ann)
				watch := c.watchUntilEnd(t, ann, c.Others(c.Leader())[0])
				require.NoError(t, row.request(c.Client().Cluster(), t))
				time.Sleep(time.Second)
				require.Len(t, watch, 1)
				for _, m := range c.Members {
					require.ErrorContains(t, call(t, c.ConnAs(ann, m), &musterv1.ViewRequest{}), row.want)
				}
				_, err := host.try("ann")
				require.True(t, client.Denied(err), "%v", err)
			})
		})
	}
}

// The connection of a host also carries its heartbeats.
func TestUnixLogin_RefusedUsersDoNotSlowTheirHost(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		host := c.newVoucher(t, "gate")
		host.logIn("ann")
		timeOf := func(q *musterv1.VouchRequest, want musterv1.Reason) time.Duration {
			began := time.Now() // virtual time, which passes only while calls wait
			for range 100 {
				_, err := host.cluster.Vouch(Soon(t), q)
				require.Equal(t, want, client.RefusalOf(err).GetReason())
			}
			return time.Since(began)
		}
		admitted := timeOf(&musterv1.VouchRequest{UnixUser: "ann", Groups: []string{"research"}}, 0)
		time.Sleep(time.Minute)
		require.LessOrEqual(t, timeOf(&musterv1.VouchRequest{UnixUser: "eve"}, notAllowed), admitted+10*time.Millisecond)
		require.NotContains(t, alarmsOf(c.Leader()), "refuses")
	})
}

func TestUnixLogin_FloodOfOneHostDelaysNoOther(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		flooder, other := c.newVoucher(t, "flooder"), c.newVoucher(t, "gate")
		other.logIn("bob")
		c.Network.SetDelay(time.Millisecond)
		const flood = 100
		var admitted atomic.Int64
		var calls sync.WaitGroup
		for i := range flood {
			calls.Go(func() {
				if _, err := flooder.try(fmt.Sprint("student", i)); err == nil {
					admitted.Add(1)
				}
			})
		}
		c.Eventually("the flood's first login", func() bool { return admitted.Load() > 0 })
		other.logIn("ann")
		require.Less(t, admitted.Load(), int64(flood/2), "ann has waited for the flood")
		calls.Wait()
		require.EqualValues(t, flood, admitted.Load())
	})
}

func TestUnixLogin_OpensTheConsole(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		host := c.newVoucher(t, "gate")
		host.lifetime = 5 * time.Second
		ann, ticket := host.logIn("ann"), tlsconf.NewToken(tlsconf.KindBrowser, Secret.Fingerprint())
		_, err := c.ClientAs(ann, "gate").Cluster().OpenBrowser(Soon(t), &musterv1.OpenBrowserRequest{Hash: ticket.Hash(), Ticket: true})
		require.NoError(t, err)
		b := newBrowser(t, c, "https://muster")
		b.login(204, ticket.Text())
		time.Sleep(8 * time.Second)
		b.login(401, ann.Token)
		b.post(200, viewPath, "{}") // the session outlasts the token
		invite := `{"meta": {"id": "AAAAAAAAAAAAAAAAAAAAAQ=="}, "name": "friend"}`
		require.Contains(t, b.post(403, "/muster.v1.AccessService/Invite", invite), "a Unix login cannot")
	})
}

func TestUnixLogin_FollowsTheSecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()))
	Bubble(t, func(cfg *node.Config) {
		cfg.Keys = tlsconf.FileKeyring(path)
		require.NoError(t, cfg.Keys.Reload())
	}, func(t *testing.T, c *Cluster) {
		host, next := c.newVoucher(t, "gate"), tlsconf.NewSecret()
		for _, user := range []string{"ann", "bob"} { // neither uses the invitation
			c.Invite(&musterv1.InviteRequest{Name: user, Grant: &musterv1.Grant{Role: Operator, Team: "lab", UnixUser: user}})
		}
		old := c.ClientAs(host.logIn("ann"), "gate").Cluster()
		require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()+"\n"+next.Text()))
		root := c.ClientAs(client.Config{SecretFile: path}, "root").Cluster()
		_, err := root.Rotate(Soon(t), &musterv1.RotateRequest{})
		require.NoError(t, err)
		time.Sleep(2 * time.Second)
		_, err = old.View(Soon(t), &musterv1.ViewRequest{})
		require.NoError(t, err)
		renewed := host.logIn("ann")
		require.Contains(t, renewed.Token, next.Fingerprint())

		_, err = root.Retire(Soon(t), &musterv1.RetireRequest{})
		require.ErrorContains(t, err, "would cut off bob, gate;", "ann has no token to replace")
		_, err = root.Retire(Soon(t), &musterv1.RetireRequest{Anyway: true})
		require.NoError(t, err)
		time.Sleep(2 * time.Second)
		_, err = old.View(Soon(t), &musterv1.ViewRequest{})
		require.Error(t, err)
		c.awaitAccepted(t, renewed)
	})
}

func TestUnixLogin_RebuiltClusterHasRulesAndBars(t *testing.T) {
	rebuilt := false
	Bubble(t, func(cfg *node.Config) { cfg.AwaitRestore = rebuilt }, func(t *testing.T, c *Cluster) {
		host := c.newVoucher(t, "gate")
		for _, user := range []string{"ann", "bob", "cat"} {
			host.logIn(user)
		}
		for _, user := range []string{"bob", "cat"} {
			require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.RevokeRequest{Name: user}))
		}
		c.Identity("cat", Reader, "lab") // replaces the revoked record
		file := saved(t, c)
		c.Kill(c.Members...)
		rebuilt = true
		for _, m := range c.Members {
			m.Wipe()
			c.Start(m)
		}
		time.Sleep(5 * time.Second)
		_, err := c.ClientAs(Root, "root").Cluster().RestoreState(Soon(t), bytes.NewReader(file), false)
		require.NoError(t, err)
		time.Sleep(5 * time.Second)

		c.awaitAccepted(t, host.logIn("ann"))
		for _, user := range []string{"bob", "cat"} {
			_, err := host.try(user)
			require.ErrorContains(t, err, fmt.Sprint(user, " was revoked"))
		}
	})
}
