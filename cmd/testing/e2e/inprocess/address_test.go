package inprocess

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestAddress_FirstContact: two players send each other ten messages. Each learns the other's
// address once, and the player who reports the end learns the user's.
func TestAddress_FirstContact(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		var ping, pong *peer
		player := func(to string) func(*client.MemberConfig) {
			return func(cfg *client.MemberConfig) {
				cfg.Address = "tcp:" + cfg.World
				cfg.Actors["player"] = func(_ context.Context, m client.Message) {
					if ball := m.Payload[0] - 1; ball > 0 {
						me := map[id.WorldID]*peer{"ping": ping, "pong": pong}[m.To.(id.ActorID).Proc.World]
						me.Post(client.Post{From: "player", To: to, Payload: []byte{ball}})
					} else {
						pong.post("user[0].chat", "over")
					}
				}
			}
		}
		ping, pong = joinPeer(t, cl, "ping", 0, player("pong[0].player")), joinPeer(t, cl, "pong", 0, player("ping[0].player"))
		user := joinPeer(t, cl, "user", 0, detached("tcp:user"))
		ping.Post(client.Post{From: "player", To: "pong[0].player", Payload: []byte{10}})
		c.Eventually("the end", func() bool { return len(user.allHeard()) == 1 })
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{"pong[0] at tcp:pong"}, ping.allTold())
		require.Equal(t, []string{"ping[0] at tcp:ping", "user[0] at tcp:user"}, pong.allTold())
		require.Empty(t, user.allTold(), "a member that sends nothing learns no address")

		silent := joinPeer(t, cl, "silent", 0, nil)
		ping.post("silent[0].chat", "hello")
		c.Eventually("the message", func() bool { return len(silent.allHeard()) == 1 })
		require.Len(t, ping.allTold(), 1, "a member without an address")
	})
}

// TestAddress_ChangesAreTold: a member that has sent a message to another one learns its next
// address, whoever leads. New leaders repeat nothing, and uninvolved members learn nothing.
func TestAddress_ChangesAreTold(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		a := joinPeer(t, c.Client(), "w", 0, address("tcp:a:1"))
		stranger := joinPeer(t, c.Client(), "w", 2, nil)
		dying := c.Client()
		joinPeer(t, dying, "w", 1, address("tcp:b:1"))
		a.say(t, "w[1].chat", "one")
		require.NoError(t, dying.Close())
		next := c.Client()
		again := joinPeer(t, next, "w", 1, address("tcp:b:2"))
		c.Eventually("the update", func() bool { return len(a.allTold()) == 2 })
		require.Equal(t, client.Location{Proc: id.ProcID{World: "w", Rank: 1}, Incarnation: again.Incarnation(), Address: "tcp:b:2"}, a.lastTold())
		a.say(t, "w[1].chat", "two")
		c.Eventually("the message", func() bool { return len(again.allHeard()) == 1 })

		for range 3 {
			require.NoError(t, c.Leader().Node.TransferLeadership(Within(t, 10*time.Second), ""))
			time.Sleep(5 * time.Second)
		}
		a.say(t, "w[1].chat", "three")
		require.Len(t, a.allTold(), 2, "a new leader repeats nothing")
		require.NoError(t, next.Close())
		joinPeer(t, c.Client(), "w", 1, address("tcp:b:3"))
		c.Eventually("the update of the new leader", func() bool { return len(a.allTold()) == 3 })
		require.Equal(t, id.Address("tcp:b:3"), a.lastTold().Address)
		require.Empty(t, stranger.allTold())
	})
}

// TestAddress_ChangedWhileNobodyLed: an address that changes while there is no leader is reported
// by the next one.
func TestAddress_ChangedWhileNobodyLed(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		a := joinPeer(t, c.ClientAt("far"), "w", 0, address("tcp:a:1"))
		cl := c.Client()
		b := joinPeer(t, cl, "w", 1, address("tcp:b:1"))
		a.say(t, "w[1].chat", "hello")
		c.Network.Isolate("far")
		c.Kill(c.Leader())
		require.NoError(t, b.Leave(Soon(t)))
		joinPeer(t, cl, "w", 1, address("tcp:b:2"))
		c.Network.Heal()
		c.Eventually("the update", func() bool { return len(a.allTold()) >= 2 })
		require.Equal(t, []string{"w[1] at tcp:b:1", "w[1] at tcp:b:2"}, a.allTold())
	})
}

// TestResolve_FollowsAProc: Resolve waits for an address and follows it until the route is closed.
// It reports when the member has left.
func TestResolve_FollowsAProc(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := joinPeer(t, cl, "w", 0, nil)
		_, err := a.Resolve(Within(t, 3*time.Second), "w[1]")
		require.ErrorContains(t, err, "has not joined with an address")
		_, err = a.Resolve(Within(t, 3*time.Second), "w")
		require.ErrorContains(t, err, "proc id")
		type answer struct {
			route *client.Route
			err   error
		}
		answers := make(chan answer)
		go func() {
			r, err := a.Resolve(Soon(t), "w[1]")
			answers <- answer{r, err}
		}()
		time.Sleep(5 * time.Second)
		b := joinPeer(t, cl, "w", 1, address("tcp:b:1"))
		got := <-answers
		require.NoError(t, got.err)
		route := got.route
		require.Equal(t, client.Location{Proc: id.ProcID{World: "w", Rank: 1}, Incarnation: b.Incarnation(), Address: "tcp:b:1"}, route.Location())
		changed := route.Changed()
		require.NoError(t, b.Leave(Soon(t)))
		<-changed
		require.Equal(t, client.Location{Proc: id.ProcID{World: "w", Rank: 1}}, route.Location())
		changed = route.Changed()
		c.Kill(c.Leader())
		joinPeer(t, cl, "w", 1, address("tcp:b:2"))
		<-changed
		require.Equal(t, id.Address("tcp:b:2"), route.Location().Address)
		route.Close()
		time.Sleep(time.Second) // the leader hears of it
		told := len(a.allTold())
		joinPeer(t, cl, "w", 1, func(cfg *client.MemberConfig) { cfg.Address, cfg.TakeOver = "tcp:b:3", true })
		time.Sleep(5 * time.Second)
		require.Len(t, a.allTold(), told, "it is interested no more")
	})
}

// TestAddress_Simulated: a member on a simulated network learns the route from its own address to
// the other one, also after the other has joined again. Malformed simulated addresses pass
// unchanged.
func TestAddress_Simulated(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := joinPeer(t, cl, "w", 0, address("sim:unix:@a"))
		b := joinPeer(t, cl, "w", 1, address("sim:tcp:y:1,unix:@b"))
		a.say(t, "w[1].chat", "hello")
		require.Equal(t, id.Address("sim:unix:@a,unix:@b"), a.lastTold().Address)
		require.NoError(t, b.Leave(Soon(t)))
		joinPeer(t, cl, "w", 1, address("sim:unix:@b2"))
		c.Eventually("the change", func() bool { return a.lastTold().Address == "sim:unix:@a,unix:@b2" })
		for i, odd := range []string{
			"sim:sim:tcp:b:1", "sim:tcp:a:1,sim:tcp:b:1", "sim:,", "sim:tcp:b:1,", "sim:,,,", "sim:nothing", "tcp:b:1",
			"sim:unix:" + strings.Repeat("x", 247),
		} {
			rank := uint32(i + 2)
			joinPeer(t, cl, "w", rank, address(odd))
			a.say(t, fmt.Sprintf("w[%d].chat", rank), "hello")
			require.Equal(t, id.Address(odd), a.lastTold().Address)
		}
		c.RequireConverged()
	})
}

// TestAddress_BackAfterExpiry: a member that expired and comes back at the same address can be
// reached again, and members that know it learn its new incarnation.
func TestAddress_BackAfterExpiry(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		CreateWorld(t, c.Client(), "w", 2)
		a, b := joinPeer(t, c.Client(), "w", 0, nil), joinPeer(t, c.ClientAt("far"), "w", 1, address("tcp:b:1"))
		a.say(t, "w[1].chat", "before")
		c.Network.Isolate("far")
		before := b.Incarnation()
		requireBack(t, a.post("w[1].chat", "lost"))
		c.AwaitExpiry("w", 1)
		time.Sleep(20 * time.Second)
		c.Network.Heal()
		c.Eventually("the new incarnation", func() bool { return a.lastTold().Incarnation > before })
		require.Equal(t, id.Address("tcp:b:1"), a.lastTold().Address)
		a.say(t, "w[1].chat", "after")
		heard := b.allHeard()
		require.Equal(t, "w[0].chat[0]: after", heard[len(heard)-1])
	})
}

// TestAddress_SharedByTwo: members behind one address receive their own messages only.
func TestAddress_SharedByTwo(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		one, two := joinPeer(t, cl, "user", 1, detached("tcp:nat:1")), joinPeer(t, cl, "user", 2, detached("tcp:nat:1"))
		three := joinPeer(t, cl, "user", 3, detached("unix:@c"))
		three.say(t, "user[1].chat", "to one")
		three.say(t, "user[2].chat", "to two")
		one.say(t, "user[3].chat", "to three")
		require.Equal(t, []string{"user[3].chat[0]: to one"}, one.allHeard())
		require.Equal(t, []string{"user[3].chat[0]: to two"}, two.allHeard())
		require.Equal(t, []string{"user[1] at tcp:nat:1", "user[2] at tcp:nat:1"}, three.allTold())
		require.Equal(t, []string{"user[3] at unix:@c"}, one.allTold())
		require.Empty(t, c.View().Worlds, "detached members are in no world")
	})
}

// TestAddress_OfAWorld: members without an address have that of their world, also before they join.
// A world's addresses end with it, and those of a world with a similar name stay.
func TestAddress_OfAWorld(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		createWorldWith(t, cl, &musterv1.WorldSpec{
			World: "w", Shape: &musterv1.Shape{Dims: []uint32{3}}, ProcsPerHost: 8, Address: "tcp:gateway:1",
		})
		joinPeer(t, cl, "w", 0, address("tcp:own:1"))
		joinPeer(t, cl, "w", 1, nil)
		joinPeer(t, cl, "w1", 0, address("tcp:similar:1"))
		user := joinPeer(t, cl, "user", 0, detached(""))
		routes := map[string]*client.Route{}
		for proc, want := range map[string]id.Address{"w[0]": "tcp:own:1", "w[1]": "tcp:gateway:1", "w[2]": "tcp:gateway:1", "w1[0]": "tcp:similar:1"} {
			route, err := user.Resolve(Soon(t), proc)
			require.NoError(t, err)
			require.Equal(t, want, route.Location().Address, proc)
			routes[proc] = route
		}
		gone := routes["w[0]"].Changed()
		StopWorld(t, cl, "w")
		<-gone
		require.Empty(t, routes["w[0]"].Location().Address)
		c.AwaitStatus("w", Stopped)
		_, err := user.Resolve(Within(t, 3*time.Second), "w[1]")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, id.Address("tcp:similar:1"), routes["w1[0]"].Location().Address)
	})
}
