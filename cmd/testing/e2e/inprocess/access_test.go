package inprocess

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
	"muster/transport/tlsconf"
	"muster/transport/tlsconf/tlsconftest"
)

const (
	Operator = musterv1.Grant_ROLE_OPERATOR
	Reader   = musterv1.Grant_ROLE_READER
	HostRole = musterv1.Grant_ROLE_HOST
)

// Open configures an open cluster.
func Open(cfg *node.Config) { cfg.Keys = nil }

// Invite returns an invitation.
func (c *Cluster) Invite(q *musterv1.InviteRequest) client.Config {
	c.t.Helper()
	invitation := tlsconf.NewToken(tlsconf.KindInvitation, Secret.Fingerprint())
	if q.Certificate == "" {
		q.InvitationHash = invitation.Hash()
	}
	_, err := c.viewClient().Cluster().Invite(c.t.Context(), q)
	require.NoError(c.t, err)
	return client.Config{Token: invitation.Text()}
}

// Take uses an invitation, and returns the token once all nodes have it.
func (c *Cluster) Take(invitation client.Config) client.Config {
	c.t.Helper()
	token := tlsconf.NewToken(tlsconf.KindIdentity, Secret.Fingerprint())
	_, err := c.ClientAs(invitation, "laptop").Cluster().Take(c.t.Context(), &musterv1.TakeRequest{TokenHash: token.Hash(), Machine: "laptop"})
	require.NoError(c.t, err)
	c.RequireConverged()
	return client.Config{Token: token.Text()}
}

// Identity returns the credential of a new identity.
func (c *Cluster) Identity(name string, role musterv1.Grant_Role, team string) client.Config {
	c.t.Helper()
	return c.Take(c.Invite(&musterv1.InviteRequest{Name: name, Grant: &musterv1.Grant{Role: role, Team: team}}))
}

// Dial returns a plain connection to a node. The test closes it.
func (c *Cluster) Dial(m *Member, from string) net.Conn {
	c.t.Helper()
	conn, err := c.Network.Dialer(from)(c.t.Context(), m.Address)
	require.NoError(c.t, err)
	c.t.Cleanup(func() { conn.Close() })
	return conn
}

// Handshake is Dial with TLS.
func (c *Cluster) Handshake(m *Member, from string, as tlsconf.Client) net.Conn {
	c.t.Helper()
	conn, err := as.Handshake(c.t.Context(), c.Dial(m, from), m.Address)
	require.NoError(c.t, err)
	return conn
}

// JoinAs is Join with a credential.
func (a *Agent) JoinAs(t *testing.T, c *Cluster, name string, as client.Config) *Agent {
	t.Helper()
	a.Member = JoinWith(t, c.ClientAs(as, name), a.Config(name))
	return a
}

// Pass returns the credential of a rank's program.
func (a *Agent) Pass(rank uint32) client.Config { return client.Config{Token: a.Run(rank).Order.Pass} }

func withSecret(value string) func(*musterv1.UpsertWorldRequest) {
	return func(u *musterv1.UpsertWorldRequest) {
		u.Spec.Exec.Secrets = []*musterv1.SecretVariable{{Name: "KEY", Value: []byte(value)}}
	}
}

func alarmsOf(m *Member) string {
	_, _, alarms := m.Node.Status()
	return fmt.Sprint(alarms)
}

func saved(t *testing.T, c *Cluster) []byte {
	t.Helper()
	var file bytes.Buffer
	_, err := c.viewClient().Cluster().SaveState(Soon(t), &file, false)
	require.NoError(t, err)
	return file.Bytes()
}

func TestRevoked_StaysSoUnderTheNextLeader(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, gpu := c.Client(), c.Identity("gpu", HostRole, "")
		a := NewAgent().JoinAs(t, c, "a", gpu)
		CreateGang(t, cl, "w", 1, 1, func(u *musterv1.UpsertWorldRequest) {
			u.Spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL}
		})
		c.AwaitStatus("w", Live)
		spare, file := NewAgent().Join(t, c, "spare"), saved(t, c)

		r, err := cl.Cluster().Revoke(Soon(t), &musterv1.RevokeRequest{Name: "gpu"})
		require.NoError(t, err)
		require.Equal(t, []string{"n1", "n2", "n3"}, r.Nodes)
		time.Sleep(time.Second)
		require.ErrorContains(t, a.Member.Err(), "gpu was revoked by")
		require.NotNil(t, spare.Run(0))

		c.Kill(c.Leader())
		require.NoError(t, restore(Soon(t), cl, file))
		c.RequireConverged()
		for _, as := range []client.Config{gpu, a.Pass(0)} {
			for _, m := range c.Running() {
				require.True(t, client.Denied(call(t, c.ConnAs(as, m), &musterv1.ViewRequest{Stale: true})))
			}
		}
	})
}

// A server that starts again knows the leader before it knows any identity.
func TestAccess_SurvivesTheStartOfAServer(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ann, follower := c.Identity("ann", Reader, ""), c.Members[(slices.Index(c.Members, c.Leader())+1)%3]
		c.Kill(follower)
		time.Sleep(time.Minute) // the leader now sends it entries only rarely
		c.Start(follower)
		conn := c.ConnAs(ann, follower)
		c.Eventually("an answer", func() bool {
			err := call(t, conn, &musterv1.ViewRequest{Stale: true})
			require.False(t, client.Unrecognized(err), "%v", err)
			return err == nil
		})
	})
}

// TestAccess_Ends: with its time in an idle cluster, and on a node that may have missed a
// revocation.
func TestAccess_Ends(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		guest := c.Take(c.Invite(&musterv1.InviteRequest{Name: "guest", Grant: &musterv1.Grant{Role: Reader}, TtlNs: int64(5 * time.Second)}))
		err := c.ClientAs(guest, "guest").Cluster().Watch(Within(t, 7*time.Second), &musterv1.WatchRequest{}, func(*musterv1.WatchResponse) error { return nil })
		require.ErrorContains(t, err, "has expired")

		ann, last := c.Identity("ann", Reader, ""), c.Leader()
		c.Kill(c.Others(last)...)
		stale := &musterv1.ViewRequest{Stale: true}
		time.Sleep(50 * time.Second)
		require.NoError(t, call(t, c.ConnAs(ann, last), stale))
		time.Sleep(15 * time.Second)
		require.ErrorContains(t, call(t, c.ConnAs(ann, last), stale), "operators only")
		require.NoError(t, call(t, c.Conn(last), stale))
	})
}

func TestFailover_ClientsMakeNoHandshake(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		var connected atomic.Int64
		cfg := c.Identity("ann", Operator, "")
		cfg.Servers = []string{c.Leader().Address}
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := c.Network.Dialer("ann")(ctx, address)
			if err == nil {
				connected.Add(1)
			}
			return conn, err
		}
		cl, err := client.New(cfg)
		require.NoError(t, err)
		defer cl.Close()
		m := Join(t, cl, "w", 0)
		for want := int64(3); want <= 4; want++ { // one more with the node that returns
			time.Sleep(10 * time.Second)
			require.Equal(t, want, connected.Load())
			leader := c.Leader()
			c.Kill(leader)
			lease := m.Lease()
			c.Eventually("a session with the next leader", func() bool { return m.Lease().After(lease) })
			require.Equal(t, want, connected.Load())
			c.Start(leader)
		}
	})
}

// TestStateFile_HoldsNoSecret, and neither do Raft's log and the nodes' logs. The file has all
// events.
func TestStateFile_HoldsNoSecret(t *testing.T) {
	dir := t.TempDir()
	log, err := os.Create(filepath.Join(dir, "log"))
	require.NoError(t, err)
	defer log.Close()
	entries := raft.NewInmemStore()
	Bubble(t, func(cfg *node.Config) {
		if cfg.Logger = hclog.New(&hclog.LoggerOptions{Output: log, Level: hclog.Trace}); cfg.Name == "n1" {
			cfg.Storage = raftnodetest.NewStorageOn("n1", entries)
		}
	}, func(t *testing.T, c *Cluster) {
		const value = "a value that only the program may read"
		invitation := c.Invite(&musterv1.InviteRequest{Name: "ann", Grant: &musterv1.Grant{Role: Operator}})
		ann := c.Take(invitation)
		a := NewAgent().JoinAs(t, c, "a", ann)
		CreateGang(t, c.ClientAs(ann, "ann"), "findable", 1, 1, withSecret(value))
		c.AwaitStatus("findable", Live)
		require.Equal(t, value, string(a.Run(0).Order.Exec.Secrets[0].Value))
		pass := a.Pass(0)
		JoinWith(t, c.ClientAs(pass, "a"), client.MemberConfig{World: "findable", Pass: pass.Token})
		require.Error(t, call(t, c.ConnAs(pass, c.Leader()), &musterv1.StopRequest{Everything: true}))
		c.RequireConverged()

		var raftLog []byte
		for i, e := uint64(1), (raft.Log{}); entries.GetLog(i, &e) == nil; i++ {
			raftLog = append(raftLog, e.Data...)
		}
		logged, err := os.ReadFile(log.Name())
		require.NoError(t, err)
		for where, text := range map[string][]byte{"state file": saved(t, c), "Raft's log": raftLog, "log": logged} {
			require.Contains(t, string(text), "findable", where)
			for _, secret := range []string{value, Secret.Text()[20:], invitation.Token[30:], ann.Token[30:], pass.Token[30:80]} {
				require.False(t, bytes.Contains(text, []byte(secret)), "the %s has %s", where, secret)
			}
		}
	})
}

// TestRestore_RebuildsAccessWithTheSameSecret: after the loss of all nodes, hosts and programs go
// on with their credentials.
func TestRestore_RebuildsAccessWithTheSameSecret(t *testing.T) {
	rebuilt, keys := false, Root.Keys
	Bubble(t, func(cfg *node.Config) { cfg.AwaitRestore, cfg.Keys = rebuilt, tlsconf.NewKeyring(keys.Current()) }, func(t *testing.T, c *Cluster) {
		a := NewAgent().JoinAs(t, c, "a", c.Identity("gpu", HostRole, ""))
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		program := JoinWith(t, c.ClientAs(a.Pass(0), "a"), client.MemberConfig{World: "w", Pass: a.Pass(0).Token})
		file := saved(t, c)
		rebuild := func() []string {
			c.Kill(c.Members...)
			for _, m := range c.Members {
				rebuilt = true
				m.Wipe()
				c.Start(m)
			}
			time.Sleep(5 * time.Second)
			r, err := c.ClientAs(client.Config{Keys: keys}, "root").Cluster().RestoreState(Soon(t), bytes.NewReader(file), false)
			require.NoError(t, err)
			return r.IdentityNames
		}
		require.Equal(t, []string{"gpu"}, rebuild())
		time.Sleep(12 * time.Second)
		require.NoError(t, errors.Join(a.Member.Err(), program.Err()))
		require.Equal(t, Live, c.Status("w"))
		keys = tlsconf.NewKeyring(tlsconf.NewSecret())
		require.Empty(t, rebuild())
	})
}

func TestOffForThreeYears(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ann := c.Identity("ann", Operator, "")
		guest := c.Take(c.Invite(&musterv1.InviteRequest{Name: "guest", Grant: &musterv1.Grant{Role: Operator}, TtlNs: int64(time.Hour)}))
		c.Close()
		time.Sleep(3 * 365 * 24 * time.Hour)
		c.Start(c.Members...)
		CreateWorld(t, c.ClientAs(ann, "ann"), "w", 1)
		_, err := c.ClientAs(guest, "guest").Cluster().View(Soon(t), &musterv1.ViewRequest{})
		require.ErrorContains(t, err, "the access of guest has expired")
	})
}

// TestPass_OutlastsChangesOfTheSecret: a program that began in an open cluster keeps its rank while
// the cluster is secured and its secret is rotated.
func TestPass_OutlastsChangesOfTheSecret(t *testing.T) {
	path, open := filepath.Join(t.TempDir(), "secret"), true
	require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()))
	Bubble(t, func(cfg *node.Config) {
		if cfg.Keys = nil; !open {
			cfg.Keys = tlsconf.FileKeyring(path)
			require.NoError(t, cfg.Keys.Reload())
		}
	}, func(t *testing.T, c *Cluster) {
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		program := JoinWith(t, c.ClientAt("program"), client.MemberConfig{World: "w", Pass: a.Pass(0).Token})
		open = false
		for _, m := range c.Members {
			c.Kill(m)
			c.Start(m)
			time.Sleep(2 * time.Second)
		}
		root := c.ClientAs(client.Config{SecretFile: path}, "root").Cluster()
		_, err := root.Secure(Soon(t), &musterv1.SecureRequest{})
		require.ErrorContains(t, err, "would cut off host a, sessions from a;")
		_, err = root.Secure(Soon(t), &musterv1.SecureRequest{Anyway: true})
		require.NoError(t, err)
		cut := a.Member.Lease()

		require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()+"\n"+tlsconf.NewSecret().Text()))
		_, err = root.Rotate(Soon(t), &musterv1.RotateRequest{})
		require.NoError(t, err)
		time.Sleep(time.Second)
		thief := c.ConnAs(Root, c.Leader())
		require.NoError(t, call(t, thief, &musterv1.StatusRequest{}))
		_, err = root.Retire(Soon(t), &musterv1.RetireRequest{})
		require.NoError(t, err)
		require.Error(t, call(t, thief, &musterv1.StatusRequest{}))

		c.Kill(c.Leader())
		lease := program.Lease()
		c.Eventually("the program's next session", func() bool { return program.Lease().After(lease) })
		require.Equal(t, cut, a.Member.Lease(), "the host without an identity")
	})
}

func TestOwnCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		corp := tlsconftest.NewAuthority(t)
		pair, ci := corp.Issue(t, 6*24*time.Hour, "n1", "n2", "n3"), corp.Issue(t, 10*time.Second, "spiffe://corp/ci")
		own, err := tlsconf.LoadOwn(pair.CertFile, pair.KeyFile, corp.CertFile)
		require.NoError(t, err)
		c := newCluster(t, 3, func(cfg *node.Config) { cfg.Own = own })
		defer c.Close()
		c.Invite(&musterv1.InviteRequest{Name: "ci", Grant: &musterv1.Grant{Role: Operator}, Certificate: "spiffe://corp/ci"})
		conn := c.ConnAs(client.Config{CertFile: ci.CertFile, KeyFile: ci.KeyFile, CAFile: corp.CertFile}, c.Leader())
		require.NoError(t, call(t, conn, &musterv1.ListRequest{}))
		require.Contains(t, alarmsOf(c.Leader()), "expires within 7 days")
		time.Sleep(12 * time.Second)
		require.Equal(t, unknown, Reason(call(t, conn, &musterv1.ListRequest{})))
		for why, shown := range map[string]*tlsconftest.Pair{
			"the client certificate expired at 2000-01-01T00:00:10Z; renew it": ci,
			"has 0 URI names":    corp.Issue(t, time.Hour, "ci"),
			"has no valid chain": tlsconftest.NewAuthority(t).Issue(t, time.Hour, "spiffe://corp/ci"),
		} {
			as := client.Config{CertFile: shown.CertFile, KeyFile: shown.KeyFile, CAFile: corp.CertFile}
			require.ErrorContains(t, call(t, c.ConnAs(as, c.Leader()), &musterv1.ListRequest{}), why)
		}

		expired := corp.Issue(t, -time.Hour, "n1")
		require.NoError(t, errors.Join(os.Rename(expired.CertFile, pair.CertFile), os.Rename(expired.KeyFile, pair.KeyFile)))
		c.Eventually("the alarm", func() bool { return strings.Contains(alarmsOf(c.Leader()), "has expired") })
		NewAgent().JoinAs(t, c, "a", c.Identity("gpu", HostRole, ""))
	})
}

// TestHost_SurvivesAnyExit: a world chooses parts of these texts, and must not cost others their
// host.
func TestHost_SurvivesAnyExit(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		a, text := NewAgent().Join(t, c, "a"), strings.Repeat("é\xff", 5000)
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		a.Run(0).Exited(&musterv1.Exit{Code: 7, Failure: text, LastLines: text})
		c.AwaitStatus("w", musterv1.Status_STATUS_FAILED)
		require.EqualValues(t, 7, c.World("w").GetFirstCause().GetExit().GetCode())
	})
}

// TestSession_TwoForEachHost: a third session ends the oldest one.
func TestSession_TwoForEachHost(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		api := musterv1grpc.NewMemberServiceClient(c.ConnAs(c.Identity("gpu", HostRole, ""), c.Leader()))
		var sessions []musterv1grpc.MemberService_SessionClient
		for range 3 {
			s, err := api.Session(Soon(t))
			require.NoError(t, err)
			sessions = append(sessions, s)
			time.Sleep(10 * time.Millisecond)
		}
		for i, want := range []musterv1.Reason{musterv1.Reason_REASON_FULL, 0, 0} {
			_, err := receive(sessions[i], time.Second)
			require.Equal(t, want, Reason(err))
		}
	})
}

// TestRotate_NodesThatWereAway catch up after the old secret is retired, with their disk or
// without.
func TestRotate_NodesThatWereAway(t *testing.T) {
	next, isNew := tlsconf.NewSecret(), true
	path := filepath.Join(t.TempDir(), "secret")
	Bubble(t, func(cfg *node.Config) {
		if cfg.Keys = tlsconf.FileKeyring(path); isNew {
			require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()))
		}
		require.NoError(t, cfg.Keys.Reload())
	}, func(t *testing.T, c *Cluster) {
		c.Leader()
		time.Sleep(time.Second)
		isNew, c.Access = false, client.Config{Keys: tlsconf.NewKeyring(next)}
		require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()+"\n"+next.Text()))
		away := c.Leader()
		c.Kill(away)
		time.Sleep(2 * time.Second)
		_, err := c.Leader().Node.System().Propose(Soon(t), &musterv1.Command{
			Caller: rootCaller, Body: &musterv1.Command_Rotate{Rotate: &musterv1.RotateRequest{Fingerprint: next.Fingerprint()}},
		})
		require.NoError(t, err)
		time.Sleep(time.Second)
		require.ErrorContains(t, call(t, c.Conn(c.Leader()), &musterv1.RetireRequest{}), "would cut off node "+away.Name)
		require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.RetireRequest{Anyway: true}))
		for _, wiped := range []bool{false, true} {
			if c.Start(away); wiped {
				require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.RejoinNodeRequest{Node: away.Name}))
			}
			c.Eventually("the old secret to end", func() bool {
				return !away.Node.Accepts(tlsconf.Peer{Protocol: tlsconf.ProtocolPeer, Fingerprint: Secret.Fingerprint()})
			})
			c.RequireConverged()
			c.Kill(away)
			away.Wipe()
		}
	})
}

// TestToken_WorksWhileNodesRestart: until a node has applied its log, it does not have the token.
func TestToken_WorksWhileNodesRestart(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ann := c.Identity("ann", Operator, "")
		c.Kill(c.Members...)
		c.Start(c.Members[0])
		cl, joined := c.ClientAs(ann, "ann"), make(chan error, 1)
		go func() {
			_, err := cl.Join(t.Context(), client.MemberConfig{World: "w"})
			joined <- err
		}()
		time.Sleep(8 * time.Second)
		c.Start(c.Members[1])
		require.NoError(t, <-joined)
	})
}
