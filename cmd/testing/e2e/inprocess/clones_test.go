package inprocess

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// bootHost starts an agent from the disk of host a.
func bootHost(t *testing.T, cl *client.Client, address string, edits ...func(*client.MemberConfig)) (a *Agent, err error) {
	a = NewAgent()
	cfg := a.Config("a")
	cfg.Address, cfg.Resumed = address, []*musterv1.Order{}
	for _, edit := range edits {
		edit(&cfg)
	}
	a.Member, err = cl.Join(Within(t, time.Minute), cfg)
	return a, err
}

func TestClone_IsKeptOut(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		original, err := bootHost(t, c.ClientAt("a"), "tcp:one")
		require.NoError(t, err)
		c.LiveGang(t, c.Client(), "w", 2, 2, nil)
		requireRefused := func() {
			t.Helper()
			_, err := bootHost(t, c.ClientAt("clone"), "tcp:two")
			require.Equal(t, musterv1.Reason_REASON_ALREADY_EXISTS, client.RefusalOf(err).GetReason(), err)
			require.Regexp(t, "host a at .*tcp:one.* has a clone at .*tcp:two", alarmsOf(c.Leader()))
		}
		requireRefused()

		// The clone reaches the next leader first.
		c.Network.Isolate("a")
		c.ReplaceLeader()
		time.AfterFunc(time.Second, c.Network.Heal)
		requireRefused()
		require.Equal(t, Live, c.Status("w"))
		requireRunsOn(t, original)

		// The original loses power, and returns after its lease.
		c.Network.Isolate("a")
		c.AwaitLoss("a")
		requireRefused()
		_, err = bootHost(t, c.ClientAt("rebooted"), "tcp:one")
		require.NoError(t, err)

		_, err = bootHost(t, c.ClientAt("clone"), "tcp:two", func(cfg *client.MemberConfig) { cfg.TakeOver = true })
		require.NoError(t, err)
		require.NotContains(t, alarmsOf(c.Leader()), "clone")
	})
}

func TestClone_ASuccessorIsNone(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		bootWithin := func(limit time.Duration, from string) *client.Client {
			t.Helper()
			began := time.Now()
			cl := c.ClientAt(from)
			_, err := bootHost(t, cl, "tcp:"+from)
			require.NoError(t, err)
			require.Less(t, time.Since(began), limit)
			time.Sleep(time.Second)
			return cl
		}
		require.NoError(t, bootWithin(time.Second, "first").Close())
		bootWithin(time.Second, "restarted")
		c.Network.Isolate("restarted") // its session stays open
		bootWithin(7*time.Second, "rebooted")
		require.NotContains(t, alarmsOf(c.Leader()), "clone")
	})
}

// After a power cut of all machines, the leader has never seen the earlier agent.
func TestClone_RebootWithANewAddressWaitsForThePoolAndNotTheLease(t *testing.T) {
	for _, pool := range []struct {
		others int
		wait   time.Duration
	}{{0, 6 * time.Second}, {400, 10 * time.Second}} {
		longLease := func(cfg *node.Config) {
			cfg.Settings = fsm.DefaultSettings()
			cfg.Settings.Timeouts.LeaseNs, cfg.Settings.Timeouts.DeliveryNs = int64(10*time.Minute), int64(10*time.Minute)
		}
		OneNode(t, longLease, func(t *testing.T, c *Cluster) {
			before := c.ClientAt("before")
			for i := range pool.others {
				_, err := before.Join(Soon(t), NewAgent().Config(fmt.Sprint("other", i)))
				require.NoError(t, err)
			}
			_, err := bootHost(t, before, "tcp:before")
			require.NoError(t, err)
			server := c.Leader()
			c.Kill(server)
			require.NoError(t, before.Close())
			c.Start(server)
			began := time.Now()
			_, err = bootHost(t, c.ClientAt("after"), "tcp:after")
			require.NoError(t, err)
			require.InDelta(t, pool.wait.Seconds(), time.Since(began).Seconds(), 1.9)
		})
	}
}
