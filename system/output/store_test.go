package output

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func tailOf(generation uint64, rank uint32, offset int64, text string) *musterv1.Excerpt {
	return &musterv1.Excerpt{
		Run:    &musterv1.OutputRun{World: "w", Generation: generation, Rank: rank, Order: uint64(rank) + 1},
		Offset: offset, Data: []byte(text), Size: offset + int64(len(text)), Marks: []int64{offset}, UnixMs: []int64{offset},
	}
}

func TestStore_Merges(t *testing.T) {
	at := func(offset int64, text string) *musterv1.Excerpt { return tailOf(1, 0, offset, text) }
	for want, tails := range map[string][]*musterv1.Excerpt{
		"0 abcd [0 2]":  {at(0, "ab"), at(2, "cd"), at(2, "cd")},
		"0 abcde [0 3]": {at(3, "de"), at(0, "abc")},
		"0 abc [0]":     {at(0, "ab"), at(1, "bc")},
		"5 f [5]":       {at(0, "ab"), at(5, "f"), at(0, "ab")},
		"2 c [2]":       {at(0, ""), at(2, "c"), at(0, "")},
	} {
		s := newStore("", maxStored)
		for _, e := range tails {
			s.add(e)
		}
		got := s.get(tails[0].Run)
		require.Equal(t, want, fmt.Sprintf("%d %s %v", got.Offset, got.Data, got.UnixMs))
	}
}

// TestStore_Bounded: a large world pays for the limit, and a small one keeps its output.
func TestStore_Bounded(t *testing.T) {
	s, long := newStore("", 200<<10), strings.Repeat("x", MaxTail)+"end"
	s.add(tailOf(1, 0, 0, long))
	for rank := range uint32(1000) {
		e := tailOf(2, rank, 0, long)
		s.add(e)
		require.LessOrEqual(t, s.cost, s.limit)
		require.True(t, bytes.HasSuffix(s.get(e.Run).GetData(), []byte("end")))
	}
	require.Len(t, s.get(tailOf(1, 0, 0, "").Run).Data, MaxTail)
	cost := 0
	for page := s.after(&musterv1.OutputRun{}, 1); len(page) > 0; page = s.after(page[0].Run, 1) {
		cost += costOf(page[0])
	}
	require.Equal(t, s.cost, cost)
}

func TestStore_Disk(t *testing.T) {
	s, last := newStore(t.TempDir(), maxStored), tailOf(1, 0, 0, "")
	path := s.path(keyOf(last.Run))
	s.add(last)
	require.NoError(t, s.save(func() bool { return false }))
	require.NoFileExists(t, path)
	for i := range 100 {
		last = tailOf(1, 0, last.Size, fmt.Sprintf("%999d\n", i))
		s.add(last)
		require.NoError(t, s.save(func() bool { return true }))
	}
	saved, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Less(t, len(saved), 2*s.cost)
	require.NoError(t, os.WriteFile(path, append(saved, "torn"...), 0o600))
	again := newStore(s.dir, maxStored)
	again.load()
	require.True(t, proto.Equal(s.get(last.Run), again.get(last.Run)))
}

// TestService_Expires: a node that lags keeps the tails of worlds that it does not have yet.
func TestService_Expires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := fsmtest.NewMachine()
		m.StartTerm(fsmtest.TermStart(nil))
		m.Apply(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
			Meta: &musterv1.RequestMeta{Id: []byte("w")}, Spec: &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{1}}},
		}}})
		created := m.State.Record(fsm.AllRights(), "w", 1).Created
		s := New(Config{Read: func(f func(*fsm.State)) { f(m.State) }, DataDir: t.TempDir(), HasRoom: func() bool { return true }})
		go s.Run(t.Context(), nil)
		for number, kept := range map[uint64]bool{created - 1: false, created: true, created + 1000: true} {
			e := tailOf(1, 0, 0, "text")
			e.Run.Created = number
			s.Tails(&musterv1.TailsRequest{Tails: []*musterv1.Excerpt{e}})
			time.Sleep(2*expiryInterval + saveDelay)
			_, err := os.Stat(s.store.path(keyOf(e.Run)))
			require.Equal(t, kept, err == nil)
			require.Equal(t, kept, s.store.get(e.Run) != nil)
		}
	})
}

// TestService_BoundsTheBacklog: a host that does not wait for its receipts only delays itself.
func TestService_BoundsTheBacklog(t *testing.T) {
	busy := map[uint32]bool{}
	s := New(Config{Send: func(to *musterv1.ProcRef, m *musterv1.SessionResponse) bool {
		busy[to.Rank] = m.GetTailsReceipt().Busy
		return true
	}})
	for range maxOwnBacklog/runCost + 1 {
		s.Receive(&musterv1.HostOutput{Host: &musterv1.ProcRef{Rank: 1}, Seq: 1})
	}
	s.Receive(&musterv1.HostOutput{Host: &musterv1.ProcRef{Rank: 2}, Seq: 1})
	require.Equal(t, map[uint32]bool{1: true}, busy)
}

func TestLinesAround(t *testing.T) {
	e := &musterv1.Excerpt{Data: []byte("old\na\nb\nlate\n"), Marks: []int64{0, 4, 8}, UnixMs: []int64{9_999, 10_000, 21_000}}
	for always, want := range map[int64]string{endOf(e): "10000 a\nb\n", 0: "9999 old\n10000 a\nb\n"} {
		got := ""
		for _, chunk := range linesAround(e, 0, 20_000, always) {
			got += fmt.Sprintf("%d %s", chunk.UnixMs, chunk.Data)
		}
		require.Equal(t, want, got)
	}
}
