package raftnode_test

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

var voteChange = regexp.MustCompile(`updating configuration: command=(AddVoter|DemoteVoter|RemoveServer) server-id=(\w+)`)

// changes follows the steps that leaders log just before they store them, such as "AddVoter n4".
type changes struct {
	mu    sync.Mutex
	steps []string
	at    map[string]func()
}

func (l *changes) Write(p []byte) (int, error) {
	if m := voteChange.FindSubmatch(p); m != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		step := fmt.Sprintf("%s %s", m[1], m[2])
		l.steps = append(l.steps, step)
		if f := l.at[step]; f != nil {
			delete(l.at, step)
			f()
		}
	}
	return len(p), nil
}

// on calls f once, before a step is stored.
func (l *changes) on(step string, f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at[step] = f
}

// await waits for at least count steps, and returns all since its last call.
func (l *changes) await(c *cluster, count int) (steps []string) {
	c.t.Helper()
	c.Eventually(fmt.Sprint(count, " changes of the voters"), func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.steps) < count {
			return false
		}
		steps, l.steps = l.steps, nil
		return true
	})
	time.Sleep(10 * time.Millisecond) // until the last one is committed
	return steps
}

// withChanges runs a quiet cluster whose changes are followed.
func withChanges(t *testing.T, cfg clusterConfig, cleanup time.Duration, f func(*testing.T, *cluster, *changes)) {
	l := &changes{at: map[string]func(){}}
	cfg.Configure = func(rc *raftnode.Config) {
		rc.Timeout, rc.CleanupDeadAfter = 500*time.Millisecond, cleanup
		rc.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: l})
	}
	inCluster(t, cfg, func(t *testing.T, c *cluster) { f(t, c, l) })
}

// failures are the ways in which a server stops counting for the majority.
var failures = map[string]func(*cluster, *member){
	"killed": func(c *cluster, m *member) { c.Kill(m.Name) },
	"silent": func(c *cluster, m *member) { c.Isolate(m.Name) },
	"emptied": func(c *cluster, m *member) {
		c.Kill(m.Name)
		c.Wipe(m.Name)
		c.Restart(m.Name)
	},
}

// The spare dies with its promotion. The two servers that are left remain a majority.
func TestAutopilot_DemotesBeforeItPromotes(t *testing.T) {
	for name, fail := range failures {
		t.Run(name, func(t *testing.T) {
			withChanges(t, clusterConfig{}, 0, func(t *testing.T, c *cluster, l *changes) {
				leader, others := followers(c)
				spare := c.join("n4", leader)
				l.on("AddVoter n4", func() { c.Network.Kill(spare.Address) })
				fail(c, others[0])
				require.Equal(t, []string{"DemoteVoter " + others[0].Name, "AddVoter n4"}, l.await(c, 2))
				settle()
				write(t, c, "with two of three")
			})
		})
	}
}

func TestAutopilot_ReplacesTwoOfFive(t *testing.T) {
	for spares := 1; spares <= 2; spares++ {
		withChanges(t, clusterConfig{Nodes: 5}, 0, func(t *testing.T, c *cluster, l *changes) {
			leader, others := followers(c)
			c.Kill(others[0].Name)
			c.Isolate(others[1].Name)
			var added []string
			for i := range spares {
				added = append(added, "AddVoter "+c.join(fmt.Sprint("n", 6+i), leader).Name)
			}
			steps := l.await(c, 2*spares)
			require.Len(t, steps, 2*spares)
			for i, step := range added {
				require.Equal(t, []string{"DemoteVoter " + others[i].Name, step}, steps[2*i:2*i+2])
			}
			settle()
			require.Len(t, c.voters(), 5)
			require.Equal(t, spares, leader.Node.Status().FailureTolerance)
		})
	}
}

// Two spares are ready just after a voter has died. A fourth voter would be needed for a majority.
func TestAutopilot_DoesNotGrowPastADeadVoter(t *testing.T) {
	withChanges(t, clusterConfig{}, 0, func(t *testing.T, c *cluster, l *changes) {
		leader, others := followers(c)
		c.join("n4", leader)
		c.join("n5", leader)
		time.Sleep(10 * time.Second)
		c.Kill(others[0].Name)
		require.Equal(t, []string{"DemoteVoter " + others[0].Name, "AddVoter n4"}, l.await(c, 2))
		c.Restart(others[0].Name)
		require.ElementsMatch(t, []string{"AddVoter " + others[0].Name, "AddVoter n5"}, l.await(c, 2))
	})
}

func TestAutopilot_GrowsByTwoAtOnce(t *testing.T) {
	withChanges(t, clusterConfig{Nodes: 1}, 0, func(t *testing.T, c *cluster, l *changes) {
		leader := c.Leader()
		for _, voters := range []int{1, 3} {
			first := c.join(fmt.Sprint("n", voters+1), leader)
			time.Sleep(15 * time.Second)
			require.Len(t, c.voters(), voters)
			second := c.join(fmt.Sprint("n", voters+2), leader)
			require.Equal(t, []string{"AddVoter " + first.Name, "AddVoter " + second.Name}, l.await(c, 1))
		}
	})
}

// The server that got the fourth vote dies, and so does the one that was to get the fifth.
func TestAutopilot_GrowthIsTakenBack(t *testing.T) {
	withChanges(t, clusterConfig{}, 0, func(t *testing.T, c *cluster, l *changes) {
		leader, others := followers(c)
		n4, n5 := c.join("n4", leader), c.join("n5", leader)
		l.on("AddVoter n4", func() {
			c.Network.Kill(n4.Address)
			c.Network.Kill(n5.Address)
		})
		require.Equal(t, []string{"AddVoter n4"}, l.await(c, 1))
		settle()
		require.Len(t, c.voters(), 3, "the demotion does not wait for 10 s")
		require.Equal(t, []string{"DemoteVoter n4"}, l.await(c, 1))
		c.Kill(others[0].Name)
		write(t, c, "with two of three")
	})
}

// The leader has demoted the dead voter, and then cannot reach the spare.
func TestAutopilot_InterruptedReplacement(t *testing.T) {
	for name, goOn := range map[string]func(c *cluster, dead, spare *member) (promoted *member){
		"the voter returns": func(c *cluster, dead, spare *member) *member {
			c.Kill(spare.Name)
			c.Restart(dead.Name)
			return dead
		},
		"another spare joins": func(c *cluster, _, spare *member) *member {
			c.Kill(spare.Name)
			return c.join("n5", c.Leader())
		},
		"the leader changes": func(c *cluster, _, spare *member) *member {
			require.NoError(c.t, c.Leader().Node.TransferLeadership(context.Background(), ""))
			return spare
		},
	} {
		t.Run(name, func(t *testing.T) {
			withChanges(t, clusterConfig{}, 0, func(t *testing.T, c *cluster, l *changes) {
				leader, others := followers(c)
				dead, spare := others[0], c.join("n4", leader)
				l.on("DemoteVoter "+dead.Name, func() { c.Network.Refuse(leader.Address, spare.Address) })
				c.Kill(dead.Name)
				require.Equal(t, []string{"DemoteVoter " + dead.Name}, l.await(c, 1))
				write(t, c, "with two of two")
				promoted, began := goOn(c, dead, spare), time.Now()
				require.Equal(t, []string{"AddVoter " + promoted.Name}, l.await(c, 1))
				require.Less(t, time.Since(began), 9*time.Second, "two voters do not wait for stable health")
				c.Kill(leader.Name)
				write(t, c, "with two of three")
			})
		})
	}
}

// The last check of the health is older than the return of the voter.
func TestAutopilot_VoterReturnsJustInTime(t *testing.T) {
	withChanges(t, clusterConfig{}, 0, func(t *testing.T, c *cluster, l *changes) {
		leader, others := followers(c)
		c.Kill(others[0].Name)
		time.Sleep(15 * time.Second)
		c.join("n4", leader)
		var since time.Time
		c.Eventually("a healthy spare", func() bool {
			servers := leader.Node.Status().Servers
			since = servers[len(servers)-1].HealthySince
			return len(servers) == 4 && !since.IsZero()
		})
		time.Sleep(time.Until(since.Add(10*time.Second - time.Millisecond)))
		c.Restart(others[0].Name)
		settle()
		if steps := l.await(c, 0); steps != nil { // unless a heartbeat has reached it in time
			require.Equal(t, []string{"AddVoter n4", "DemoteVoter " + others[0].Name}, steps)
		}
		require.Equal(t, 1, leader.Node.Status().FailureTolerance)
	})
}

// A parked server still stores entries and votes, so the cluster needs it until the spare votes.
func TestAutopilot_PromotesFirstBesideAParkedVoter(t *testing.T) {
	cfg := clusterConfig{Machine: func(name string) raftnode.StateMachine {
		return &journal{unknown: map[string]string{"n2": "new"}[name]}
	}}
	withChanges(t, cfg, 0, func(t *testing.T, c *cluster, l *changes) {
		if leader := c.Leader(); leader.Name == "n2" {
			require.NoError(t, leader.Node.HandOver(t.Context()))
		}
		write(t, c, "new")
		c.join("n4", c.Leader())
		require.Equal(t, []string{"AddVoter n4", "DemoteVoter n2"}, l.await(c, 2))
	})
}

// A server with a full disk answers, but neither stores entries nor votes.
func TestAutopilot_DemotesFirstBesideAFullDisk(t *testing.T) {
	disks := map[string]*disk{}
	withChanges(t, clusterConfig{Storage: storageOn(disks)}, 0, func(t *testing.T, c *cluster, l *changes) {
		leader, others := followers(c)
		disks[others[0].Name].refuse(errFull)
		c.join("n4", leader)
		require.Equal(t, []string{"DemoteVoter " + others[0].Name, "AddVoter n4"}, l.await(c, 2))
		disks[others[0].Name].refuse(nil)
	})
}

func TestAutopilot_CleanupDemotesFirst(t *testing.T) {
	withChanges(t, clusterConfig{}, 5*time.Second, func(t *testing.T, c *cluster, l *changes) {
		leader, others := followers(c)
		dead := others[0].Name
		c.Kill(dead)
		c.join("n4", leader)
		require.Equal(t, []string{"DemoteVoter " + dead, "AddVoter n4", "RemoveServer " + dead}, l.await(c, 3))
	})
}

// The spare has joined a moment ago. X is the server that is removed, and D another one.
func TestRemove_OrdersItsStepsByWhoIsAlive(t *testing.T) {
	for dead, want := range map[string][]string{
		"":  {"AddVoter n4", "RemoveServer X"},
		"X": {"DemoteVoter X", "AddVoter n4", "RemoveServer X"},
		"D": {"DemoteVoter D", "AddVoter n4", "RemoveServer X", "AddVoter D"},
	} {
		withChanges(t, clusterConfig{}, 0, func(t *testing.T, c *cluster, l *changes) {
			leader, others := followers(c)
			names := map[string]string{"X": others[0].Name, "D": others[1].Name}
			c.join("n4", leader)
			time.Sleep(200 * time.Millisecond)
			if dead != "" {
				c.Isolate(names[dead])
			}
			require.NoError(t, c.remove(others[0], ""))
			for i, step := range want {
				want[i] = regexp.MustCompile(`[XD]$`).ReplaceAllStringFunc(step, func(s string) string { return names[s] })
			}
			require.Equal(t, want, l.await(c, len(want)))
		})
	}
}

// deafConn loses what it receives while its flag is set.
type deafConn struct {
	net.Conn
	isDeaf *atomic.Bool
}

func (c deafConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.isDeaf.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

// The leader adds a third server, which misses the answer. It answers calls, and trails by few
// entries, but accepts none. Then a fourth server joins.
func TestAutopilot_PromotesNoServerThatHasNotJoined(t *testing.T) {
	var isDeaf atomic.Bool
	cfg := clusterConfig{Nodes: 2, Configure: func(rc *raftnode.Config) {
		rc.Logger = logHook{hclog.NewNullLogger(), func(message string) {
			if message == "updating configuration" {
				isDeaf.Store(true)
			}
		}}
		if dial := rc.Dial; rc.Name == "n3" {
			rc.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := dial(ctx, address)
				return deafConn{conn, &isDeaf}, err
			}
		}
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		leader := c.Leader()
		c.join("n3", leader)
		c.Eventually("its entry", func() bool { return len(leader.Node.Status().Servers) == 3 })
		c.join("n4", leader)
		c.Eventually("a third voter", func() bool { return len(c.voters()) == 3 })
		require.ElementsMatch(t, []string{"n1", "n2", "n4"}, c.voters())
	})
}
