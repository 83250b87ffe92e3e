package raftnode_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
)

// gate is a Sealer that can block.
type gate struct {
	blocks atomic.Bool
	at     chan struct{} // receives a value when Seal blocks
	pass   chan struct{} // Seal continues after a value
}

// behindGate runs a cluster of one node. The Sealer of its first term is a gate that blocks.
func behindGate(t *testing.T, f func(t *testing.T, c *cluster, leader *member, g *gate)) {
	var first atomic.Pointer[gate]
	cfg := clusterConfig{Nodes: 1, Sealer: func(*member, *raftnode.Term) raftnode.Sealer {
		g := newGate()
		first.CompareAndSwap(nil, g)
		return g
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		leader := c.Leader()
		first.Load().blocks.Store(true)
		f(t, c, leader, first.Load())
	})
}

func newGate() *gate { return &gate{at: make(chan struct{}, 1), pass: make(chan struct{})} }

func (g *gate) Seal(*musterv1.Entry, int) func([]*musterv1.Outcome, error) {
	if g.blocks.Load() {
		g.at <- struct{}{}
		<-g.pass
	}
	return nil
}

func TestGroup_CallersGetTheirOwnOutcomesInOrder(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader := c.Leader()
		term := leader.Term()
		const callers = 500
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() {
				text := fmt.Sprintf("line %d", i)
				o, err := term.Propose(context.Background(), line(text))
				if err != nil || o.GetRefusal().GetMessage() != text {
					t.Errorf("%s: outcome %v, error %v", text, o, err)
				}
			})
		}
		wg.Wait()
		require.Len(t, lines(leader), callers)
		leader.Node.Read(func() {
			require.Less(t, len(leader.Machine.(*journal).entries), callers/2, "entries contain several lines")
		})
		c.RequireConverged()
	})
}

func TestGroup_KeepsTheOrderOfOneCaller(t *testing.T) {
	behindGate(t, func(t *testing.T, c *cluster, leader *member, g *gate) {
		var want []string
		var wg sync.WaitGroup
		for i := range 50 {
			text := fmt.Sprint(i)
			want = append(want, text)
			wg.Go(func() {
				_, err := leader.Term().Propose(context.Background(), line(text))
				require.NoError(t, err)
			})
			synctest.Wait() // it is in the queue, or being sealed
		}
		g.blocks.Store(false)
		<-g.at
		g.pass <- struct{}{}
		wg.Wait()
		require.Equal(t, want, lines(leader))
		leader.Node.Read(func() {
			require.Equal(t, []int{1, 49}, leader.Machine.(*journal).entries, "a lone proposal is sent at once, the others follow together")
		})
	})
}

// Commands that one caller submits are applied in that order, in whatever order the caller waits
// for them, and also if it does not wait.
func TestSubmit_InOrder(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader := c.Leader()
		var want []string
		var waits []func() (*musterv1.Outcome, error)
		for i := range 100 {
			want = append(want, fmt.Sprint(i))
			waits = append(waits, leader.Term().Submit(context.Background(), line(want[i])))
		}
		for i := 99; i >= 0; i -= 3 {
			o, err := waits[i]()
			require.NoError(t, err)
			require.Equal(t, want[i], o.GetRefusal().GetMessage())
		}
		require.Equal(t, want, lines(leader))
	})
}

// While proposals are in flight, another entry is sent only with as many proposals, or when it is
// full. Otherwise none wait.
func TestGroup_WaitsForAsManyProposals(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader := c.Leader()
		leader.Node.Read(func() { leader.Machine.(*journal).entries = nil })
		c.Network.SetDelay(10 * time.Millisecond)
		var waits []func() (*musterv1.Outcome, error)
		submit := func(requests int) {
			for range requests {
				waits = append(waits, leader.Term().Submit(context.Background(), line("x")))
				synctest.Wait()
			}
		}
		submit(1) // sent at once
		submit(1) // as many as are in flight
		submit(2) // the first waits for the second
		submit(3) // four are in flight: these wait
		for _, wait := range waits {
			_, err := wait()
			require.NoError(t, err)
		}
		leader.Node.Read(func() { require.Equal(t, []int{1, 1, 2, 3}, leader.Machine.(*journal).entries) })

		submit(1)
		big := line(strings.Repeat("x", 200<<10))
		submit(1)
		full := leader.Term().Submit(context.Background(), big) // a full entry does not wait
		synctest.Wait()
		submit(1)
		_, err := full()
		require.NoError(t, err)
		leader.Node.Read(func() { require.Equal(t, []int{1, 1, 1}, leader.Machine.(*journal).entries[4:7]) })
	})
}

// busyDisk is an Observer that counts entries and writes, and can block the node after a write.
type busyDisk struct {
	entries, writes atomic.Int32
	blocks          atomic.Bool
	resume          chan struct{}
}

func (d *busyDisk) Sealed(int, int)         { d.entries.Add(1) }
func (d *busyDisk) Committed(time.Duration) {}

func (d *busyDisk) Stored(time.Duration) {
	d.writes.Add(1)
	if d.blocks.Load() {
		<-d.resume
	}
}

// Entries that arrive during a write share the next write. Only a restore may have many in flight.
func TestGroup_EntriesShareAWrite(t *testing.T) {
	const size = 200 << 10
	chunk := &musterv1.Command{Body: &musterv1.Command_RestoreChunk{RestoreChunk: &musterv1.RestoreChunk{Packed: make([]byte, size)}}}
	for command, inFlight := range map[*musterv1.Command]int32{line(strings.Repeat("x", size)): 4, chunk: 36} {
		disks := map[string]*busyDisk{}
		cfg := clusterConfig{Configure: func(c *raftnode.Config) {
			disks[c.Name] = &busyDisk{resume: make(chan struct{})}
			c.Observer = disks[c.Name]
		}}
		inCluster(t, cfg, func(t *testing.T, c *cluster) {
			leader := c.Leader()
			term, disk := leader.Term(), disks[leader.Name]
			synctest.Wait()
			c.Isolate(leader.Name) // so that nothing commits
			entries, writes := disk.entries.Load(), disk.writes.Load()
			disk.blocks.Store(true)
			for range 40 {
				term.Submit(context.Background(), command)
				synctest.Wait()
			}
			close(disk.resume)
			synctest.Wait()
			require.Equal(t, inFlight, disk.entries.Load()-entries)
			require.EqualValues(t, 2, disk.writes.Load()-writes)
		})
	}
}

func TestGroup_BoundsEntries(t *testing.T) {
	behindGate(t, func(t *testing.T, c *cluster, leader *member, g *gate) {
		var wg sync.WaitGroup
		for range 9 {
			wg.Go(func() {
				_, err := leader.Term().Propose(context.Background(), line(strings.Repeat("x", 100<<10)))
				require.NoError(t, err)
			})
		}
		synctest.Wait()
		g.blocks.Store(false)
		<-g.at
		g.pass <- struct{}{}
		wg.Wait()
		leader.Node.Read(func() {
			for _, n := range leader.Machine.(*journal).entries {
				require.LessOrEqual(t, n, 2, "three exceed 256 KiB")
			}
		})
		_, err := leader.Term().Propose(context.Background(), line(strings.Repeat("x", 513<<10)))
		require.ErrorIs(t, err, raftnode.ErrTooLarge)
		require.ErrorIs(t, err, raftnode.ErrNotApplied)
	})
}

func TestGroup_QueueIsBounded(t *testing.T) {
	behindGate(t, func(t *testing.T, c *cluster, leader *member, g *gate) {
		term := leader.Term()
		var full atomic.Int32
		var wg sync.WaitGroup
		for range 300 {
			wg.Go(func() {
				_, err := term.Propose(context.Background(), line(strings.Repeat("x", 128<<10)))
				if err != nil {
					require.ErrorIs(t, err, raftnode.ErrFull)
					require.ErrorIs(t, err, raftnode.ErrNotApplied)
					full.Add(1)
				}
			})
		}
		synctest.Wait()
		require.Greater(t, full.Load(), int32(100), "the queue takes 16 MiB, the rest is refused at once")
		g.blocks.Store(false)
		<-g.at
		g.pass <- struct{}{}
		wg.Wait()
	})
}

// A flood of new worlds leaves room in the queue for other commands, such as a stop.
func TestGroup_RoomToEndThings(t *testing.T) {
	behindGate(t, func(t *testing.T, c *cluster, leader *member, g *gate) {
		var wg sync.WaitGroup
		propose := func(text string) {
			wg.Go(func() {
				_, err := leader.Term().Propose(context.Background(), line(text))
				require.NoError(t, err)
			})
		}
		propose("being sealed")
		<-g.at
		ctx, cancel := context.WithCancel(context.Background())
		var full atomic.Int32
		var flood sync.WaitGroup
		for range 300 {
			flood.Go(func() {
				_, err := leader.Term().Propose(ctx, &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
					Spec: &musterv1.WorldSpec{World: strings.Repeat("x", 128<<10)},
				}}})
				require.ErrorIs(t, err, raftnode.ErrNotApplied)
				if errors.Is(err, raftnode.ErrFull) {
					full.Add(1)
				}
			})
		}
		synctest.Wait()
		require.Greater(t, full.Load(), int32(100))
		propose("a stop")
		synctest.Wait()
		cancel() // withdraws the flood, which this state machine does not know
		flood.Wait()
		g.blocks.Store(false)
		g.pass <- struct{}{}
		wg.Wait()
		require.Equal(t, []string{"being sealed", "a stop"}, lines(leader))
	})
}

func TestGroup_WithdrawnBeforeSealing(t *testing.T) {
	behindGate(t, func(t *testing.T, c *cluster, leader *member, g *gate) {
		sealed, queued := make(chan error), make(chan error)
		ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
		defer cancel()
		go func() {
			_, err := leader.Term().Propose(ctx, line("being sealed"))
			sealed <- err
		}()
		<-g.at
		go func() {
			_, err := leader.Term().Propose(ctx, line("waiting"))
			queued <- err
		}()
		err := <-sealed
		require.ErrorIs(t, err, raftnode.ErrOutcomeUnknown)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		err = <-queued
		require.ErrorIs(t, err, raftnode.ErrNotApplied)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		g.blocks.Store(false)
		g.pass <- struct{}{}
		write(t, c, "last")
		require.Equal(t, []string{"being sealed", "last"}, lines(leader))
	})
}

// adder is a Sealer that adds lines.
type adder struct {
	gate    *gate // may be nil
	mu      sync.Mutex
	own     []string
	settled []string
	calls   int
	rooms   []int
}

func (a *adder) Seal(e *musterv1.Entry, room int) func([]*musterv1.Outcome, error) {
	if a.gate != nil {
		a.gate.Seal(e, room)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls++
	a.rooms = append(a.rooms, room)
	for _, text := range a.own {
		e.Commands = append(e.Commands, line(text))
	}
	a.own = nil
	return func(outcomes []*musterv1.Outcome, err error) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.settled = append(a.settled, fmt.Sprint(err))
		for _, o := range outcomes {
			a.settled = append(a.settled, o.GetRefusal().GetMessage())
		}
	}
}

func TestGroup_SealerAddsItsOwn(t *testing.T) {
	a := &adder{}
	cfg := clusterConfig{Sealer: func(*member, *raftnode.Term) raftnode.Sealer { return a }}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		leader := c.Leader()
		before := leader.Node.Status().LastIndex
		leader.Term().Poke()
		synctest.Wait()
		require.Equal(t, 1, a.calls)
		require.Equal(t, []string{"<nil>"}, a.settled, "an empty entry is not sent")
		require.Equal(t, before, leader.Node.Status().LastIndex)

		a.own = []string{"tick"}
		leader.Term().Poke()
		c.Eventually("the Sealer's own entry", func() bool { return len(lines(leader)) == 1 })
		a.own = []string{"verdict"}
		write(t, c, "report")
		synctest.Wait()
		require.Equal(t, []string{"tick", "report", "verdict"}, lines(leader), "the commands of the Sealer come last")
		require.Equal(t, []string{"<nil>", "<nil>", "tick", "<nil>", "verdict"}, a.settled)
		require.Equal(t, 256<<10, a.rooms[0])
		require.Less(t, a.rooms[2], 256<<10)
	})
}

// A quarter of each entry is reserved for the Sealer, however many proposals wait and however large
// they are.
func TestGroup_LeavesRoomForTheSealer(t *testing.T) {
	a := &adder{}
	cfg := clusterConfig{Nodes: 1, Sealer: func(*member, *raftnode.Term) raftnode.Sealer {
		a.gate = newGate() // its channels belong to the bubble
		return a
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		leader := c.Leader()
		a.gate.blocks.Store(true)
		leader.Term().Poke()
		<-a.gate.at
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				_, err := leader.Term().Propose(context.Background(), line(strings.Repeat("x", 10<<10)))
				require.NoError(t, err)
			})
		}
		synctest.Wait()
		a.mu.Lock()
		a.rooms = nil
		a.mu.Unlock()
		a.gate.blocks.Store(false)
		a.gate.pass <- struct{}{}
		wg.Wait()
		write(t, c, strings.Repeat("y", 300<<10))
		require.Len(t, lines(leader), 101)
		a.mu.Lock()
		defer a.mu.Unlock()
		full := 0
		for _, room := range a.rooms {
			require.GreaterOrEqual(t, room, 64<<10)
			if room < 80<<10 {
				full++
			}
		}
		require.GreaterOrEqual(t, full, 5, "%v", a.rooms)
	})
}

// An entry that reaches the log in a later term than it was sealed in is dropped, and its caller
// gets an error.
func TestGroup_StaleSealIsDropped(t *testing.T) {
	behindGate(t, func(t *testing.T, c *cluster, leader *member, g *gate) {
		old := leader.Term()
		result := make(chan error)
		go func() {
			_, err := old.Propose(context.Background(), line("stale"))
			result <- err
		}()
		<-g.at // sealed in the old term, not yet handed to Raft
		// A message of a later term makes it step down. As the only node it is elected again.
		stepDown(t, c, leader)
		c.Eventually("it leads in a later term", func() bool {
			s := leader.Node.Status()
			return s.Role == raftnode.RoleLeader && s.Term > old.Number()
		})
		g.blocks.Store(false)
		g.pass <- struct{}{}
		err := <-result
		require.ErrorIs(t, err, raftnode.ErrNotApplied)
		require.ErrorContains(t, err, "sealed in another term")
		write(t, c, "fresh")
		require.Greater(t, leader.Term().Number(), old.Number())
		require.Equal(t, []string{"fresh"}, lines(leader))
		require.ErrorIs(t, context.Cause(old.Context()), raftnode.ErrNotLeader)
	})
}

func TestGroup_OutcomeUnknownWhenIsolated(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		old := c.Leader()
		term := old.Term()
		c.Isolate(old.Name)
		result := make(chan error)
		go func() {
			_, err := term.Propose(context.Background(), line("lost?"))
			result <- err
		}()
		synctest.Wait()
		since, inFlight := term.OldestInFlight()
		require.True(t, inFlight)
		require.WithinDuration(t, time.Now(), since, time.Second)
		require.ErrorIs(t, <-result, raftnode.ErrOutcomeUnknown)
		_, inFlight = term.OldestInFlight()
		require.False(t, inFlight)
		_, err := term.Propose(context.Background(), line("too late"))
		require.ErrorIs(t, err, raftnode.ErrNotApplied)
		require.ErrorIs(t, err, raftnode.ErrNotLeader)
		write(t, c, "by the next leader")
		c.Heal()
		c.RequireConverged()
		require.Equal(t, []string{"by the next leader"}, lines(old))
	})
}
