package inprocess

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// requireGone waits until a member has ended because its world does not exist.
func requireGone(t *testing.T, c *Cluster, m *client.Member) {
	t.Helper()
	c.Eventually("the member to end", func() bool { return m.Err() != nil })
	require.Equal(t, musterv1.Reason_REASON_NOT_FOUND, client.RefusalOf(m.Err()).GetReason(), "%v", m.Err())
	require.ErrorContains(t, m.Err(), "a restored state or a new cluster does not have it")
}

// TestRestore_MembersOfGoneWorlds: members whose world the restored state does not have end and say
// why, also where the name has another world. Hosts go on, without the programs of such worlds, and
// so do detached members.
func TestRestore_MembersOfGoneWorlds(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "named", 1)
		var file bytes.Buffer
		save(t, cl, &file)
		StopWorld(t, cl, "named")
		c.AwaitStatus("named", Stopped)
		_, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{
			Spec: &musterv1.WorldSpec{World: "named", Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 8}, ReplaceEnded: true,
		})
		require.NoError(t, err)
		CreateWorld(t, cl, "new", 1)
		CreateGang(t, cl, "gang", 1, 1, nil)
		ofNamed, ofNew := Join(t, cl, "named", 0), Join(t, cl, "new", 0)
		busy, idle := NewAgent().Join(t, c, "busy"), NewAgent("later").Join(t, c, "idle")
		c.AwaitStatus("gang", Live)
		detached, err := cl.Join(Soon(t), client.MemberConfig{World: "book", Mode: musterv1.Mode_MODE_DETACHED, Key: "d", Machine: "d"})
		require.NoError(t, err)
		before := detached.Incarnation()
		resolved := make(chan error, 1)
		go func() {
			_, err := ofNew.Resolve(Soon(t), "new[7]")
			resolved <- err
		}()

		require.NoError(t, restore(Soon(t), cl, file.Bytes()))
		requireGone(t, c, ofNamed)
		requireGone(t, c, ofNew)
		c.Eventually("the end of a program whose world is gone", func() bool { _, stopped := busy.Counts(); return stopped[0] == 1 })
		require.Equal(t, []string{"gang 4 -"}, busy.Ended())
		require.ErrorContains(t, <-resolved, "the member has ended")
		require.Error(t, ofNew.Post(client.Post{To: "named[0].chat"}).Wait(Soon(t)))
		c.Eventually("the detached member to join again", func() bool { return detached.Incarnation() != before })

		c.LiveGang(t, cl, "later", 1, 1, nil)
		for _, a := range []*Agent{busy, idle} {
			require.NoError(t, a.Member.Err())
		}
		require.NoError(t, detached.Err())
		require.Equal(t, []string{"later", "named"}, worldNames(c.View()), "nobody has brought a world back")
		require.Zero(t, c.World("named").GetJoined(), "it is another world")
		c.RequireConverged()
	})
}

// TestRestore_WaitsForWhatIsGone: a client that waits for a world, or for a stop, learns that a
// restore has undone it.
func TestRestore_WaitsForWhatIsGone(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		first := CreateWorld(t, cl, "named", 1)
		StopWorld(t, cl, "named")
		c.AwaitStatus("named", Stopped)
		var file bytes.Buffer
		save(t, cl, &file)
		second := CreateGang(t, cl, "named", 1, 1, func(u *musterv1.UpsertWorldRequest) { u.ReplaceEnded = true })
		CreateWorld(t, cl, "new", 1)
		member, err := cl.Join(Soon(t), client.MemberConfig{World: "new", Key: "k", Machine: "m", Handler: client.StopFunc(
			func(ctx context.Context, _ *musterv1.StopOrder) client.StopOutcome {
				<-ctx.Done()
				return client.StopOutcome{}
			})})
		require.NoError(t, err)
		operation := StopWorld(t, cl, "new")

		waits := map[string]func(context.Context) error{
			"for the end of a replaced world": func(ctx context.Context) error {
				_, err := cl.Cluster().WaitWorld(ctx, "named", 0, client.UntilEnded)
				return err
			},
			"for a generation": func(ctx context.Context) error {
				_, err := cl.Cluster().WaitWorld(ctx, "named", second, client.UntilEnded)
				return err
			},
			"for a world to be live": func(ctx context.Context) error {
				_, err := cl.Cluster().WaitWorld(ctx, "named", 0, client.UntilLive)
				return err
			},
			"for a stop": func(ctx context.Context) error {
				_, err := cl.Cluster().WaitStop(ctx, operation)
				return err
			},
		}
		type ended struct {
			name string
			err  error
		}
		all := make(chan ended, len(waits))
		for name, wait := range waits {
			go func() { all <- ended{name, wait(Soon(t))} }()
		}
		time.Sleep(time.Second) // each has looked
		require.NoError(t, restore(Soon(t), cl, file.Bytes()))
		began := time.Now()
		for range waits {
			one := <-all
			want := musterv1.Reason_REASON_NOT_FOUND
			if one.name == "for a stop" {
				want = musterv1.Reason_REASON_STALE
			}
			require.Equal(t, want, client.RefusalOf(one.err).GetReason(), "%s: %v", one.name, one.err)
		}
		require.Less(t, time.Since(began), 10*time.Second)
		<-member.Done()
		require.Less(t, first.Generation, second)
	})
}

// TestRestore_AfterAllDisksWereLost: programs keep running while a new cluster waits for a saved
// state, and are the same members after the restore. A member whose world is not in the file ends.
func TestRestore_AfterAllDisksWereLost(t *testing.T) {
	LongBubble(t, func(cfg *node.Config) { cfg.AwaitRestore = true }, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		var empty bytes.Buffer
		save(t, cl, &empty)
		require.NoError(t, restore(Soon(t), cl, empty.Bytes()))
		CreateWorld(t, cl, "w", 1)
		member := Join(t, cl, "w", 0)
		agent := NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "gang", 2, 2, nil)
		var file bytes.Buffer
		save(t, cl, &file)
		CreateWorld(t, cl, "new", 1)
		unsaved := Join(t, cl, "new", 0)

		for _, m := range c.Members {
			c.Kill(m)
			m.Wipe()
		}
		c.Start(c.Members...)
		c.Leader()
		time.Sleep(time.Minute)
		for _, m := range []*client.Member{member, agent.Member, unsaved} {
			require.NoError(t, m.Err())
		}
		require.Empty(t, worldNames(c.View()))

		require.NoError(t, restore(Soon(t), cl, file.Bytes()))
		c.AwaitStatus("w", Live)
		requireGone(t, c, unsaved)
		time.Sleep(30 * time.Second)
		require.NoError(t, member.Err())
		require.Equal(t, Live, c.Status("w"))
		require.Equal(t, Live, c.Status("gang"))
		spawned, stopped := agent.Counts()
		require.Equal(t, map[uint32]int{0: 1, 1: 1}, spawned)
		require.Empty(t, stopped)
	})
}
