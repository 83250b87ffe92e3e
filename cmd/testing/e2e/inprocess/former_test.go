package inprocess

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// TestEnd_ReachesFormerHosts: a host keeps the port of a world until it hears of its end, also if
// the world has moved to another host meanwhile.
func TestEnd_ReachesFormerHosts(t *testing.T) {
	for _, newLeader := range []bool{false, true} {
		Bubble(t, nil, func(t *testing.T, c *Cluster) {
			cl, former := c.Client(), NewAgent().Join(t, c, "a")
			generation := CreateGang(t, cl, "w", 1, 1, func(u *musterv1.UpsertWorldRequest) {
				u.Spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 1}
			})
			c.AwaitStatus("w", Live)
			present := NewAgent().Join(t, c, "b")
			schedule(t, cl, "a", musterv1.Scheduling_STATE_DRAINING)
			c.Eventually("the move", func() bool { return present.Run(0) != nil })
			if newLeader {
				c.ReplaceLeader()
				time.Sleep(5 * time.Second) // for the hellos
			}
			require.Empty(t, former.Ended())
			StopWorld(t, cl, "w")
			time.Sleep(5 * time.Second)
			want := []string{fmt.Sprintf("w %d Stopped", generation)}
			require.Equal(t, want, present.Ended())
			require.Equal(t, want, former.Ended())
		})
	}
}

// TestEnd_OvertakesNoOrder: a world ends while its host is still accepting its first order.
func TestEnd_OvertakesNoOrder(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, slow := c.Client(), NewAgent()
		slow.At = func(step string) {
			if step == "port" {
				time.Sleep(3 * time.Second)
			}
		}
		slow.Join(t, c, "a")
		generation := CreateGang(t, cl, "w", 1, 1, nil)
		time.Sleep(time.Second)
		StopWorld(t, cl, "w")
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{fmt.Sprintf("w %d Stopped", generation)}, slow.Ended())
	})
}
