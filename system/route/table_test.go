package route

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// fixture is a Table with addresses that the test sets. It records the updates.
type fixture struct {
	*Table
	at   map[id.Seat]*musterv1.Located
	sent []string
}

func newFixture() *fixture {
	f := &fixture{at: map[id.Seat]*musterv1.Located{}}
	f.Table = NewTable(f.find, func(u *musterv1.AddressUpdate) {
		text := fmt.Sprintf("%d: %d=%s/%d", u.Member.Rank, u.Located.Proc.Rank, u.Located.Address, u.Located.Proc.Incarnation)
		if u.Refused {
			text += " refused"
		}
		f.sent = append(f.sent, text)
	})
	return f
}

func (f *fixture) find(_, p *musterv1.ProcRef) *musterv1.Located {
	if l := f.at[id.SeatOf(p)]; l != nil {
		return l
	}
	return &musterv1.Located{Proc: proc(p.Rank, 0)}
}

func (f *fixture) set(rank uint32, incarnation uint64, address string) {
	f.at[id.Worker("w", rank)] = &musterv1.Located{Proc: proc(rank, incarnation), Address: address}
}

// take returns the updates since the last call.
func (f *fixture) take() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	sent := f.sent
	f.sent = nil
	return sent
}

func proc(rank uint32, incarnation uint64) *musterv1.ProcRef {
	return &musterv1.ProcRef{World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: rank, Incarnation: incarnation}
}

// TestTable_SendsChanges: a member receives the address of a worker at first contact and after
// each change.
func TestTable_SendsChanges(t *testing.T) {
	f := newFixture()
	f.set(1, 7, "tcp:b:1")
	f.Add(proc(0, 3), proc(1, 7))
	f.Add(proc(0, 3), proc(1, 7))
	require.Equal(t, []string{"0: 1=tcp:b:1/7"}, f.take())
	f.refreshAll(id.Worker("w", 1))
	require.Empty(t, f.take())
	f.set(1, 9, "tcp:b:1")
	f.refreshAll(id.Worker("w", 1))
	f.Add(proc(0, 3), proc(1, 9))
	require.Equal(t, []string{"0: 1=tcp:b:1/9"}, f.take(), "a new incarnation is an update")
	delete(f.at, id.Worker("w", 1))
	f.refreshAll(id.Worker("w", 1))
	require.Equal(t, []string{"0: 1=/0"}, f.take(), "a lost address is an update")
	f.set(1, 11, "")
	f.refreshAll(id.Worker("w", 1))
	require.Empty(t, f.take(), "it still has no address")
	f.set(1, 11, "tcp:b:2")
	f.refreshAll(id.Worker("w", 1))
	require.Equal(t, []string{"0: 1=tcp:b:2/11"}, f.take())
}

// TestTable_Update: a member receives the addresses that it requests, and those that differ from
// what it knows.
func TestTable_Update(t *testing.T) {
	f := newFixture()
	f.set(1, 7, "tcp:b:1")
	f.set(2, 8, "tcp:c:1")
	f.Update(&musterv1.Interest{Member: proc(0, 3), Known: []*musterv1.Located{
		{Proc: proc(1, 7), Address: "tcp:b:1"}, {Proc: proc(2, 5), Address: "tcp:c:0"},
	}, Ask: []*musterv1.ProcRef{proc(3, 0)}})
	require.Equal(t, []string{"0: 2=tcp:c:1/8", "0: 3=/0"}, f.take())
	require.Equal(t, 3, f.Len())
	f.Update(&musterv1.Interest{Member: proc(0, 3), Forget: []*musterv1.ProcRef{proc(1, 0), proc(9, 0)}})
	f.set(1, 9, "tcp:b:2")
	f.refreshAll(id.Worker("w", 1))
	require.Empty(t, f.take())
	require.Equal(t, 2, f.Len())
}

// TestTable_Remove: Remove removes the interests of one incarnation only.
func TestTable_Remove(t *testing.T) {
	f := newFixture()
	f.set(1, 7, "tcp:b:1")
	f.Add(proc(0, 3), proc(1, 7))
	f.Add(proc(0, 4), proc(1, 7))
	f.Remove([]*musterv1.HelloMember{{Proc: proc(0, 3)}, {Proc: proc(5, 5)}})
	require.Equal(t, 1, f.Len())
	f.Remove([]*musterv1.HelloMember{{Proc: proc(0, 4)}})
	require.Zero(t, f.Len())
	require.Empty(t, f.interests)
	require.Empty(t, f.byWorker)
}

// TestTable_Bounded: requests beyond the limit are refused, and contacts beyond it are ignored.
func TestTable_Bounded(t *testing.T) {
	f := newFixture()
	for rank := range uint32(maxInterests) {
		f.Add(proc(0, 3), proc(rank+1, 0))
	}
	require.Empty(t, f.take())
	f.set(maxInterests+1, 7, "tcp:b:1")
	f.Add(proc(0, 3), proc(maxInterests+1, 7))
	require.Empty(t, f.take())
	f.Update(&musterv1.Interest{Member: proc(0, 3), Ask: []*musterv1.ProcRef{proc(maxInterests+1, 0)}})
	require.Equal(t, []string{fmt.Sprintf("0: %d=/0 refused", maxInterests+1)}, f.take())
	require.Equal(t, maxInterests, f.Len())
	f.Add(proc(1, 3), proc(maxInterests+1, 7))
	require.Len(t, f.take(), 1, "the limit is per member")
}

// TestTable_RoomForOthers: members with as many interests as possible do not keep others from
// having some. They learn which ones they have lost.
func TestTable_RoomForOthers(t *testing.T) {
	const greedy = 10
	f := newFixture()
	f.capacity = 1000
	for member := range uint32(greedy) {
		for rank := range uint32(f.capacity / greedy) {
			f.Add(proc(member, 3), proc(rank, 0))
		}
	}
	require.Equal(t, f.capacity, f.Len())
	require.Empty(t, f.take())
	f.Add(proc(0, 3), proc(500, 0))
	require.Equal(t, f.capacity, f.Len())
	require.Empty(t, f.take(), "no member has more")
	for rank := range uint32(50) {
		f.Update(&musterv1.Interest{Member: proc(greedy, 3), Ask: []*musterv1.ProcRef{proc(rank, 0)}})
	}
	refused := 0
	for _, text := range f.take() {
		if strings.HasSuffix(text, " refused") {
			require.NotContains(t, text, "10: ")
			refused++
		}
	}
	require.Equal(t, f.capacity-f.Len()+50, refused)
	require.Len(t, f.interests[id.MemberOf(proc(greedy, 3))], 50)
}

// TestTable_Run: Run sends the addresses of moved workers and worlds. If too many have moved, it
// checks all interests.
func TestTable_Run(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		go f.Run(t.Context())
		f.Add(proc(0, 3), proc(1, 0))
		f.Add(proc(0, 3), proc(2, 0))
		f.set(1, 7, "tcp:b:1")
		f.set(2, 8, "tcp:c:1")
		f.Moved([]*musterv1.ProcRef{proc(1, 7), proc(9, 1)}, nil)
		synctest.Wait()
		require.Equal(t, []string{"0: 1=tcp:b:1/7"}, f.take())
		f.Moved(nil, []string{"other", "w"})
		synctest.Wait()
		require.Equal(t, []string{"0: 2=tcp:c:1/8"}, f.take())
		f.set(2, 9, "tcp:c:1")
		many := make([]*musterv1.ProcRef, maxMoved+1)
		for i := range many {
			many[i] = proc(9, 1)
		}
		many[maxMoved] = proc(2, 9)
		f.Moved(many, nil)
		synctest.Wait()
		require.Equal(t, []string{"0: 2=tcp:c:1/9"}, f.take())
	})
}

// TestTable_Sim: simulated addresses contain the route from the member to the worker.
func TestTable_Sim(t *testing.T) {
	f := newFixture()
	f.set(0, 3, "sim:tcp:a:1")
	f.set(1, 7, "sim:tcp:b:1")
	f.Add(proc(0, 3), proc(1, 7))
	f.set(1, 7, "sim:tcp:b:2")
	f.refreshAll(id.Worker("w", 1))
	require.Equal(t, []string{"0: 1=sim:tcp:a:1,tcp:b:1/7", "0: 1=sim:tcp:a:1,tcp:b:2/7"}, f.take())
}
