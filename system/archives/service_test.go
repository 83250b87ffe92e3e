package archives

import (
	"bytes"
	"crypto/sha256"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// alone is the service of a single server, with a state that the test changes.
type alone struct {
	*Service
	t       *testing.T
	room    atomic.Int64
	lagging atomic.Bool

	lock    sync.Mutex
	machine *fsmtest.Machine
}

func runAlone(t *testing.T, store Store, test func(*alone)) {
	synctest.Test(t, func(t *testing.T) {
		a := &alone{t: t, machine: fsmtest.NewMachine()}
		a.machine.Start(nil)
		a.room.Store(1 << 30)
		a.Service = New(Config{
			Name: "n1", Store: store, Logger: hclog.NewNullLogger(), Room: a.room.Load,
			Read:    func(f func(*fsm.State)) { a.change(func(m *fsmtest.Machine) { f(m.State) }) },
			Members: func() []*musterv1.ClusterMember { return nil },
			Leads:   func() bool { return false }, IsCurrent: func() bool { return !a.lagging.Load() },
		})
		go a.Run(t.Context())
		test(a)
	})
}

func (a *alone) change(f func(*fsmtest.Machine)) {
	a.lock.Lock()
	defer a.lock.Unlock()
	f(a.machine)
}

func (a *alone) apply(c *musterv1.Command) {
	a.change(func(m *fsmtest.Machine) { require.Nil(a.t, m.Apply(c)[0].GetRefusal()) })
}

func describe(content string) *musterv1.Archive {
	hash := sha256.Sum256([]byte(content))
	return &musterv1.Archive{Hash: hash[:], Bytes: uint64(len(content))}
}

func (a *alone) receive(content string) error {
	return a.Receive(describe(content), strings.NewReader(content), checkHash, func() error { return nil })
}

func (a *alone) upload(content string) {
	require.NoError(a.t, a.receive(content))
	a.apply(&musterv1.Command{Body: &musterv1.Command_KeepArchive{KeepArchive: &musterv1.KeepArchive{Archive: describe(content)}}})
}

// hasAfter lets time pass, and reports whether the server still has a copy.
func (a *alone) hasAfter(d time.Duration, content string) bool {
	time.Sleep(d)
	return a.has(describe(content))
}

func put(t *testing.T, store Store, name Hash, content string) {
	draft, err := store.Create()
	require.NoError(t, err)
	defer draft.Discard()
	_, err = io.WriteString(draft, content)
	require.NoError(t, err)
	require.NoError(t, draft.Commit(name))
}

func TestUpkeep_DeletesCopiesWithoutARecord(t *testing.T) {
	runAlone(t, NewMemory(), func(a *alone) {
		a.upload("recorded")
		require.NoError(t, a.receive("abandoned"))
		require.True(t, a.hasAfter(CopyTimeout, "abandoned"))
		require.False(t, a.hasAfter(6*time.Minute, "abandoned"))
		require.True(t, a.hasAfter(time.Hour, "recorded"))

		a.change(func(m *fsmtest.Machine) { m.ClockNs += int64(25 * time.Hour) })
		a.apply(&musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}})
		a.lagging.Store(true)
		require.True(t, a.hasAfter(time.Hour, "recorded"), "a later entry may record it again")
		a.lagging.Store(false)
		require.False(t, a.hasAfter(11*time.Minute, "recorded"))
	})
}

func TestUpkeep_KeepsWhatARestoreMayNeed(t *testing.T) {
	store := NewMemory()
	put(t, store, Hash(describe("earlier").Hash), "earlier")
	runAlone(t, store, func(a *alone) {
		require.True(t, a.hasAfter(30*time.Hour, "earlier"), "the new cluster has had no world")

		a.upload("replaced")
		time.Sleep(time.Minute)
		a.change(func(m *fsmtest.Machine) { restoreEmpty(t, m) })
		require.True(t, a.hasAfter(23*time.Hour, "earlier"))
		require.True(t, a.hasAfter(0, "replaced"))
		require.False(t, a.hasAfter(2*time.Hour, "earlier"))
		require.False(t, a.hasAfter(0, "replaced"))
	})
}

func restoreEmpty(t *testing.T, m *fsmtest.Machine) {
	empty := fsmtest.NewMachine()
	empty.Start(nil)
	file, err := fsmtest.Encode(empty.State)
	require.NoError(t, err)
	records, header, trailer := fsmtest.Records(file)
	out := m.Apply(
		&musterv1.Command{Body: &musterv1.Command_RestoreBegin{RestoreBegin: &musterv1.RestoreBegin{Header: header}}},
		&musterv1.Command{Body: &musterv1.Command_RestoreChunk{RestoreChunk: &musterv1.RestoreChunk{Seq: 1, Packed: fsmtest.Pack(records)}}},
		&musterv1.Command{Body: &musterv1.Command_RestoreCommit{RestoreCommit: &musterv1.RestoreCommit{Trailer: trailer}}})
	require.NotNil(t, out[2].GetRestore(), "%v", out)
}

func TestUpkeep_FindsDamageWithinADay(t *testing.T) {
	runAlone(t, NewMemory(), func(a *alone) {
		a.upload("content")
		put(t, a.cfg.Store, Hash(describe("content").Hash), "damaged")
		require.False(t, a.hasAfter(checkInterval+time.Minute, "content"))
		require.Equal(t, [2]int{1, 1}, [2]int{a.Stats().Damaged, a.Stats().Missing})
	})
}

func TestReceive_KeepsTheReserve(t *testing.T) {
	runAlone(t, NewMemory(), func(a *alone) {
		a.room.Store(10)
		require.NoError(t, a.receive("first!"))
		require.Equal(t, musterv1.Reason_REASON_DISK, reasonOf(a.receive("second")), "the free space does not include the first yet")
		time.Sleep(roomAge + time.Second)
		require.NoError(t, a.receive("second"))

		err := a.Receive(describe("x"), strings.NewReader("x"), func(r io.Reader, x *musterv1.Archive) error {
			a.room.Store(-1)
			return checkHash(r, x)
		}, nil)
		require.ErrorContains(t, err, "less than --min-free is left")
		require.False(t, a.hasAfter(0, "x"))
	})
}

// fullBuffer refuses all writes, and notes its end.
type fullBuffer struct {
	memory
	closed bool
}

func (*fullBuffer) Write([]byte) (int, error) { return 0, syscall.ENOSPC }
func (b *fullBuffer) Close() error            { b.closed = true; return nil }

func TestReceive_AWriteFails(t *testing.T) {
	full := &fullBuffer{}
	runAlone(t, &volatile{create: func() (buffer, error) { return full, nil }}, func(a *alone) {
		err := a.receive("content")
		require.Equal(t, musterv1.Reason_REASON_DISK, reasonOf(err))
		require.ErrorContains(t, err, "no space left")
		require.True(t, full.closed)
	})
}

func TestTemporary_HasNoNames(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	store := NewTemporary()
	put(t, store, Hash{1}, "content")
	names, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, names)

	content, err := store.Open(Hash{1})
	require.NoError(t, err)
	require.NoError(t, store.Remove(Hash{1}))
	var got bytes.Buffer
	_, err = got.ReadFrom(io.NewSectionReader(content, 0, content.Size()))
	require.NoError(t, err, "a reader outlasts the removal")
	require.Equal(t, "content", got.String())
	require.NoError(t, content.Close())
	_, err = content.ReadAt(make([]byte, 1), 0)
	require.ErrorIs(t, err, os.ErrClosed)
}
