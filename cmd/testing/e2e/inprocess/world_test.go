package inprocess

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// createWith creates a world of n ranks, with these timeouts.
func createWith(t *testing.T, cl *client.Client, world string, n uint32, timeouts *musterv1.Timeouts) *musterv1.UpsertWorldResponse {
	t.Helper()
	r, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{
		Spec:         &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Dims: []uint32{n}}, ProcsPerHost: 8, Timeouts: timeouts},
		ReplaceEnded: true,
	})
	require.NoError(t, err)
	return r
}

// TestWorld_CreatedTwice: a second creation of the same world changes nothing. It may add labels,
// at the revision that the caller has read. A refused creation changes nothing at all.
func TestWorld_CreatedTwice(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		create := func(revision uint64, labels ...*musterv1.Label) (*musterv1.UpsertWorldResponse, error) {
			return cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{
				Spec:   &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{4}}, ProcsPerHost: 8},
				Labels: labels, LabelRevision: revision,
			})
		}
		first, err := create(0)
		require.NoError(t, err)
		require.True(t, first.Changed)
		Join(t, cl, "w", 0)
		again, err := create(0)
		require.NoError(t, err)
		require.False(t, again.Changed)
		require.Equal(t, first.Generation, again.Generation)

		added, err := create(first.LabelRevision, &musterv1.Label{Key: "owner", Value: "ann"})
		require.NoError(t, err)
		require.True(t, added.Changed)
		for field, revision := range map[string]uint64{"label_revision": first.LabelRevision, "labels": added.LabelRevision} {
			_, err = create(revision, &musterv1.Label{Key: "area", Value: "north"}, &musterv1.Label{Key: "owner", Value: "bob"})
			require.Equal(t, musterv1.Reason_REASON_CONTRADICTS, Reason(err))
			require.Equal(t, field, client.RefusalOf(err).Field)
		}
		w := c.World("w")
		require.Len(t, w.Labels, 1)
		require.Equal(t, "ann", w.Labels[0].Value)
		require.Len(t, w.Procs, 1)
	})
}

// TestWorld_NamesHaveNoMeaning: worlds whose names begin with "host", or are "user", are ordinary:
// their workers are workers, are supervised, and are told to stop.
func TestWorld_NamesHaveNoMeaning(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		names := []string{"host", "host_world", "hosthostx", "hostile", "user"}
		var members []*client.Member
		for _, name := range names {
			CreateWorld(t, cl, name, 2)
			members = append(members, Join(t, cl, name, 0))
			JoinMute(t, c, &musterv1.JoinRequest{World: name, Rank: 1})
			require.Equal(t, Live, c.Status(name))
			NewAgent(name).Join(t, c, name)
			require.Equal(t, name, c.Host(name).Spec.Worlds[0].World)
		}
		require.Equal(t, names, worldNames(c.View()))
		for _, name := range names {
			c.AwaitExpiry(name, 1)
		}
		_, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{Everything: true})
		require.NoError(t, err)
		for _, m := range members {
			<-m.Done()
			require.ErrorAs(t, m.Err(), new(*client.Stopped))
		}
	})
}

// TestWorld_LargestSize: a world of the largest size takes its first and its last rank. Its hosts
// get the ranks that have not joined.
func TestWorld_LargestSize(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		_, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
			World: "w", Shape: &musterv1.Shape{Dims: []uint32{1 << 12, 1 << 12}}, ProcsPerHost: 8,
		}})
		require.NoError(t, err)
		require.EqualValues(t, 1<<24, c.World("w").Wanted)
		Join(t, cl, "w", 0)
		Join(t, cl, "w", id.MaxRank)
		_, err = cl.Join(Soon(t), client.MemberConfig{World: "w", Rank: id.MaxRank + 1, Key: "k"})
		require.NotNil(t, client.RefusalOf(err))

		a := NewAgent("w").Join(t, c, "a")
		c.Eventually("its ranks", func() bool { spawned, _ := a.Counts(); return len(spawned) == 7 })
		require.EqualValues(t, 1<<24, a.Run(7).Order.WorldSize)
		c.RequireConverged()
	})
}

// TestEviction_HappensOnce: a world that is unhealthy for its eviction timeout, or not full by its
// start timeout, is stopped once, and its condition says why. A world that is never evicted stays.
// Afterwards nothing changes and the log grows only by the clock's entries.
func TestEviction_HappensOnce(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		events := Watch(t, cl, &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_STOP_BEGUN}})
		createWith(t, cl, "sick", 2, &musterv1.Timeouts{EvictionNs: int64(20 * time.Second)})
		createWith(t, cl, "kept", 1, &musterv1.Timeouts{EvictionNs: -1})
		createWith(t, cl, "empty", 2, &musterv1.Timeouts{StartNs: int64(20 * time.Second)})
		healthy, early := Join(t, cl, "sick", 0), Join(t, cl, "empty", 0)
		JoinMute(t, c, &musterv1.JoinRequest{World: "sick", Rank: 1})
		JoinMute(t, c, &musterv1.JoinRequest{World: "kept"})
		time.Sleep(29 * time.Second) // a lease, and not quite the eviction timeout
		require.Equal(t, Unhealthy, c.Status("sick"))
		require.NoError(t, healthy.Err())
		time.Sleep(3 * time.Second)
		for world, reason := range map[string]string{
			"sick":  "evicted: unhealthy for 20s: rank 1 expired on mute: silent for longer than its lease of 10s",
			"empty": "evicted: not Live within 20s of its creation (1 of 2 ranks healthy)",
		} {
			require.Equal(t, Failed, c.Status(world))
			require.Equal(t, reason, c.Condition(world).Reason)
		}
		for _, m := range []*client.Member{healthy, early} {
			<-m.Done()
			var stopped *client.Stopped
			require.ErrorAs(t, m.Err(), &stopped)
			require.Contains(t, stopped.Reason, "evicted")
		}

		look := func() (index, number uint64) {
			c.Leader().Node.Read(func(s node.StateAt) { index, number = s.Index, s.State.Number() })
			return index, number
		}
		index, number := look()
		time.Sleep(time.Minute)
		indexThen, numberThen := look()
		require.LessOrEqual(t, indexThen-index, uint64(61*10))
		require.Equal(t, number, numberThen)
		require.Len(t, events.Events(), 2)
		require.Equal(t, Unhealthy, c.Status("kept"))
		r, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{Worlds: []string{"kept"}})
		require.NoError(t, err)
		require.Equal(t, musterv1.WorldStop_RESULT_ENDED, r.Worlds[0].Result, "no member is left to answer")
	})
}

// TestEviction_CutOffMembersEnd: members that could not be reached while their world ended are told
// how it ended when they are back. They do not join the next world of the same name.
func TestEviction_CutOffMembersEnd(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, far := c.Client(), c.ClientAt("far")
		ended := map[string]musterv1.Status{"evicted": Failed, "replaced": Failed, "stopped": Stopped}
		members := map[string]*client.Member{}
		for world := range ended {
			createWith(t, cl, world, 1, &musterv1.Timeouts{EvictionNs: int64(10 * time.Second)})
			members[world] = Join(t, far, world, 0)
		}
		c.Network.Isolate("far")
		StopWorld(t, cl, "stopped")
		for world, status := range ended {
			c.AwaitStatus(world, status)
		}
		createWith(t, cl, "replaced", 1, nil)
		for world, m := range members {
			require.NoError(t, m.Err(), "%s: a member goes on while it reaches no server", world)
		}
		c.Heal()
		for world, m := range members {
			<-m.Done()
			var end *client.Ended
			require.ErrorAs(t, m.Err(), &end, world)
			require.Equal(t, musterv1.Verdict_KIND_ENDED, end.Kind)
			require.Equal(t, ended[world], end.Status, world)
		}
		require.Empty(t, c.World("replaced").Procs)
		require.Equal(t, "starting", c.Condition("replaced").Reason, fmt.Sprint(c.World("replaced")))
	})
}
