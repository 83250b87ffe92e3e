package inprocess

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
)

// Free bytes of a disk.
const (
	unknownRoom = -1
	noRoom      = 1 << 20
	someRoom    = 1 << 30
	muchRoom    = 1 << 40
)

// rooms is a cluster whose test sets the free space of each disk. At first n1 leads.
type rooms struct {
	*Cluster
	free sync.Map // by name of the node
}

func withRooms(t *testing.T, configure func(*node.Config), test func(*testing.T, *rooms)) {
	r := &rooms{}
	LongBubble(t, func(cfg *node.Config) {
		cfg.FreeBytes = func() (int64, error) {
			free, _ := r.free.LoadOrStore(cfg.Name, int64(muchRoom))
			return free.(int64), nil
		}
		if configure != nil {
			configure(cfg)
		}
	}, func(t *testing.T, c *Cluster) {
		r.Cluster = c
		r.transferToFirst()
		time.Sleep(10 * time.Second)
		test(t, r)
	})
}

func (r *rooms) transferToFirst() {
	if leader := r.Leader(); leader.Name != "n1" {
		require.NoError(r.t, leader.Node.TransferLeadership(r.t.Context(), "n1"))
	}
	r.awaitLeader("n1", time.Second)
}

func (r *rooms) setFree(free ...int64) {
	for i, m := range r.Members {
		r.free.Store(m.Name, free[i])
	}
}

func (r *rooms) awaitLeader(name string, limit time.Duration) {
	r.t.Helper()
	began := time.Now()
	r.Eventually(name+" to lead", func() bool { return r.Leader().Name == name })
	require.Less(r.t, time.Since(began), limit)
}

func (r *rooms) term() uint64 {
	_, term, _ := r.Leader().Node.System().Leading()
	return term
}

func (r *rooms) requireNoElection() {
	r.t.Helper()
	before := r.term()
	time.Sleep(15 * time.Second)
	require.Equal(r.t, before, r.term())
}

func TestShortLeader_HandsOver(t *testing.T) {
	withRooms(t, nil, func(t *testing.T, r *rooms) {
		r.setFree(noRoom, someRoom, muchRoom)
		r.awaitLeader("n3", 5*time.Second)
		CreateWorld(t, r.Client(), "new", 1)
		r.requireNoElection()

		r.transferToFirst() // as an operator may
		r.awaitLeader("n2", 7*time.Second)
	})
}

func TestShortLeader_StaysWithoutASuccessor(t *testing.T) {
	configure := func(cfg *node.Config) {
		if cfg.Name == "n3" {
			cfg.MinFree = 2 * someRoom
		}
	}
	withRooms(t, configure, func(t *testing.T, r *rooms) {
		r.setFree(noRoom, 2*noRoom, 3*noRoom)
		r.requireNoElection()
		r.setFree(noRoom, unknownRoom, someRoom) // n3 is short by its own limit
		r.requireNoElection()
		r.Isolate(r.Members[2])
		r.setFree(noRoom, noRoom, muchRoom)
		r.requireNoElection()
		r.setFree(noRoom, someRoom, muchRoom)
		r.awaitLeader("n2", 5*time.Second)
	})
}

func TestShortLeader_IgnoresRoomThatFlaps(t *testing.T) {
	withRooms(t, nil, func(t *testing.T, r *rooms) {
		before := r.term()
		for range 8 {
			r.setFree(noRoom, someRoom, noRoom)
			time.Sleep(time.Second)
			r.setFree(noRoom, noRoom, someRoom)
			time.Sleep(time.Second)
		}
		require.Equal(t, before, r.term())
	})
}

// The only voter with room resigns whenever it is elected.
func TestShortLeader_BacksOff(t *testing.T) {
	b := newBuilder()
	withRooms(t, b.configure, func(t *testing.T, r *rooms) {
		b.set(true, "n2")
		before := len(b.tries("n2"))
		r.setFree(noRoom, muchRoom, noRoom)
		time.Sleep(70 * time.Second)
		require.Len(t, b.tries("n2")[before:], 3)

		r.setFree(noRoom, muchRoom, someRoom)
		r.awaitLeader("n3", 20*time.Second)
	})
}
