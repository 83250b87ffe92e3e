package inprocess

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
)

func forHosts(ttl time.Duration) *musterv1.InviteRequest {
	return &musterv1.InviteRequest{Name: "gpu", Grant: &musterv1.Grant{Role: HostRole}, Uses: 5, TtlNs: int64(ttl)}
}

// TestLifetime_LeaderWithAWrongClock: a leader whose clock is a year ahead refuses identities with
// a lifetime, but their jobs go on, and the next leader accepts them again.
func TestLifetime_LeaderWithAWrongClock(t *testing.T) {
	const wrong, right = "n3", "n1"
	Bubble(t, func(cfg *node.Config) {
		if cfg.Name == wrong {
			cfg.Now = func() time.Time { return time.Now().Add(365 * 24 * time.Hour) }
		}
	}, func(t *testing.T, c *Cluster) {
		lead := func(name string) {
			if leader := c.Leader(); leader.Name != name {
				require.NoError(t, leader.Node.TransferLeadership(Soon(t), name))
			}
			c.Eventually("the leader "+name, func() bool { return c.Leader().Name == name })
		}
		lead(right)
		ann := c.ClientAs(c.Take(c.Invite(&musterv1.InviteRequest{Name: "ann", Grant: &musterv1.Grant{Role: Operator}, TtlNs: int64(time.Hour)})), "ann")
		a := NewAgent().JoinAs(t, c, "a", c.Take(c.Invite(forHosts(30*24*time.Hour))))
		CreateGang(t, ann, "before", 1, 1, nil)
		c.AwaitStatus("before", Live)
		require.NotContains(t, alarmsOf(c.Leader()), "gpu")

		lead(wrong)
		_, err := ann.Cluster().View(Soon(t), &musterv1.ViewRequest{})
		require.ErrorContains(t, err, "the access of ann has expired, 364d23h")
		require.Contains(t, alarmsOf(c.Leader()), "the access of gpu has expired by the leader's clock")
		time.Sleep(25 * time.Second) // more than a lease and its grace
		c.LiveGang(t, c.Client(), "meanwhile", 1, 1, nil)

		lead(right)
		CreateGang(t, ann, "after", 1, 1, nil)
		c.AwaitStatus("after", Live)
		require.Equal(t, Live, c.Status("before"))
		require.NoError(t, a.Member.Err())
		require.NotContains(t, alarmsOf(c.Leader()), "gpu")
		c.RequireConverged()
	})
}

// TestLifetime_IdleClusterLearnsTheRightDate: no request has to correct the date of a wrong clock.
func TestLifetime_IdleClusterLearnsTheRightDate(t *testing.T) {
	var ahead atomic.Int64
	OneNode(t, func(cfg *node.Config) {
		cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	}, func(t *testing.T, c *Cluster) {
		invitation := c.Invite(&musterv1.InviteRequest{Name: "ann", Grant: &musterv1.Grant{Role: Reader}})
		ahead.Store(int64(48 * time.Hour))
		c.Invite(&musterv1.InviteRequest{Name: "bob", Grant: &musterv1.Grant{Role: Reader}})
		ahead.Store(0)
		time.Sleep(time.Second)
		c.Take(invitation)
	})
}

// TestLifetime_AlarmKeepsTheTeam: without it, the command could make an identity for all teams.
func TestLifetime_AlarmKeepsTheTeam(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		grant := &musterv1.Grant{Role: HostRole, Team: "vision"}
		NewAgent().JoinAs(t, c, "a", c.Take(c.Invite(&musterv1.InviteRequest{Name: "gpu", Grant: grant, TtlNs: int64(time.Hour)})))
		require.Contains(t, alarmsOf(c.Leader()), "'muster access add gpu --role host --ttl 720h --team vision'")
	})
}

// TestLifetime_OfHosts: the leader warns, the command of its alarm helps, and if the identity
// expires all the same, the host and its world name that as the cause.
func TestLifetime_OfHosts(t *testing.T) {
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		a := NewAgent().JoinAs(t, c, "a", c.Take(c.Invite(forHosts(20*time.Second))))
		c.LiveGang(t, c.Client(), "w", 1, 1, func(q *musterv1.UpsertWorldRequest) { q.Spec.ReplaceAfterNs = new(int64(30 * time.Second)) })
		_, _, alarms := c.Leader().Node.Status()
		require.Len(t, alarms, 1)
		require.Equal(t, "expiry", alarms[0].Kind)
		require.Regexp(t, `^the access of gpu expires in (1\d|20)s; when it ends, the programs on a end too`, alarms[0].Text)
		require.Equal(t, "muster access add gpu --role host --ttl 720h --uses 5", alarms[0].Command)

		c.Invite(forHosts(720 * time.Hour))
		require.NotContains(t, alarmsOf(c.Leader()), "gpu")
		time.Sleep(25 * time.Second)
		require.NoError(t, a.Member.Err())

		c.Invite(forHosts(time.Second))
		c.AwaitStatus("w", musterv1.Status_STATUS_FAILED)
		require.ErrorContains(t, a.Member.Err(), "has expired")
		hosts, err := c.Client().Cluster().Hosts(Soon(t), &musterv1.HostsRequest{})
		require.NoError(t, err)
		require.Equal(t, "the access of gpu has expired; start its agent with a new invitation or token for gpu, from `muster access add`", hosts.Hosts[0].Cause)
		why, err := c.Client().Cluster().Explain(Soon(t), &musterv1.ExplainRequest{World: "w"})
		require.NoError(t, err)
		require.Contains(t, why.World.Condition.Reason, "the access of gpu has expired")
	})
}
