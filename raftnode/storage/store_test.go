package storage

import (
	"io"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

const testCluster = "feedfeedfeedfeed"

func openNode(t *testing.T, dir string, kind LogKind) *Store {
	t.Helper()
	s, err := Open(dir, "n1", kind)
	require.NoError(t, err)
	return s
}

// newLog creates a data directory whose log ends at index last, and returns the open store.
func newLog(t *testing.T, dir string, kind LogKind, last uint64) *Store {
	t.Helper()
	s := openNode(t, dir, kind)
	require.NoError(t, s.PrepareBootstrap(testCluster, []string{s.Identity().ServerID}))
	require.NoError(t, s.Bootstrap())
	var entries []*raft.Log
	for i := uint64(2); i <= last; i++ {
		entries = append(entries, &raft.Log{Index: i, Term: 1, Data: []byte("entry")})
	}
	require.NoError(t, s.cache.StoreLogs(entries))
	return s
}

func TestStore_RefusesAnotherName(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	require.NoError(t, openNode(t, dir, Bolt).Close())
	_, err := Open(dir, "n2", Bolt)
	require.ErrorContains(t, err, "belongs to node n1, this node is n2")
	require.NoError(t, openNode(t, dir, Bolt).Close())
}

func TestStore_RefusesASecondProcess(t *testing.T) {
	dir := t.TempDir()
	defer openNode(t, dir, Bolt).Close()
	_, err := Open(dir, "n1", Bolt)
	require.ErrorContains(t, err, "held by another process")
}

func TestStore_RefusesADirectoryThatLostAPart(t *testing.T) {
	for missing, kind := range map[string]LogKind{"raft.db": Bolt, "node.json": Bolt, "wal": WAL} {
		t.Run(missing, func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, newLog(t, dir, kind, 10).Close())
			require.NoError(t, openNode(t, dir, kind).Close())
			require.NoError(t, os.RemoveAll(filepath.Join(dir, missing)))
			_, err := Open(dir, "n1", kind)
			require.ErrorContains(t, err, "muster cluster rejoin n1")
		})
	}
}

func TestStore_RefusesALogWithoutItsSnapshot(t *testing.T) {
	dir := t.TempDir()
	s := newLog(t, dir, Bolt, 100)
	snapshot, err := s.snapshots.Create(1, 60, 1, raft.Configuration{}, 1, nil)
	require.NoError(t, err)
	require.NoError(t, snapshot.Close())
	require.NoError(t, s.cache.DeleteRange(1, 50))
	require.NoError(t, s.Close())
	require.NoError(t, openNode(t, dir, Bolt).Close())

	require.NoError(t, os.RemoveAll(filepath.Join(dir, "snapshots")))
	_, err = Open(dir, "n1", Bolt)
	require.ErrorContains(t, err, "the log begins at index 51, but the newest readable snapshot ends at 0")
}

// TestStore_RefusesAnImplausibleTerm: a node in the last possible term could neither follow a
// leader nor become one.
func TestStore_RefusesAnImplausibleTerm(t *testing.T) {
	dir := t.TempDir()
	s := newLog(t, dir, Bolt, 10)
	require.NoError(t, s.votes.SetUint64([]byte("CurrentTerm"), math.MaxUint64))
	require.NoError(t, s.Close())
	_, err := Open(dir, "n1", Bolt)
	require.ErrorContains(t, err, "its term is 18446744073709551615")
	require.ErrorContains(t, err, "muster cluster rejoin n1")
}

func TestStore_RemovesIncompleteSnapshots(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, openNode(t, dir, Bolt).Close())
	incomplete := filepath.Join(dir, "snapshots", "2-10-1.tmp")
	require.NoError(t, os.MkdirAll(incomplete, 0o700))
	require.NoError(t, openNode(t, dir, Bolt).Close())
	require.NoDirExists(t, incomplete)
}

func TestStore_DeletesLongPrefixes(t *testing.T) {
	s := newLog(t, t.TempDir(), Bolt, 5000)
	defer s.Close()
	logs, _, _ := s.Raft()
	require.NoError(t, logs.DeleteRange(1, 4900))
	first, err := logs.FirstIndex()
	require.NoError(t, err)
	require.EqualValues(t, 4901, first)
	require.NoError(t, logs.DeleteRange(4950, 5000))
	last, err := logs.LastIndex()
	require.NoError(t, err)
	require.EqualValues(t, 4949, last)
	require.True(t, logs.(raft.MonotonicLogStore).IsMonotonic())
}

func TestStore_DropsALogThatASnapshotHasReplaced(t *testing.T) {
	for _, kind := range []LogKind{Bolt, WAL} {
		s := newLog(t, t.TempDir(), kind, 5)
		logs, _, _ := s.Raft()
		require.NoError(t, logs.StoreLog(&raft.Log{Index: 9, Term: 2}))
		first, err := logs.FirstIndex()
		require.NoError(t, err)
		require.EqualValues(t, 9, first)
		require.ErrorIs(t, s.log.GetLog(5, &raft.Log{}), raft.ErrLogNotFound)
		require.NoError(t, s.Close())
	}
}

// TestVote_HalfWritten: after a crash between the two writes of a vote, the candidate of the vote
// before must not count as the one of the new term. It would get the vote although its log is
// shorter.
func TestVote_HalfWritten(t *testing.T) {
	dir := t.TempDir()
	s := newLog(t, dir, Bolt, 50)
	require.NoError(t, s.votes.SetUint64([]byte("LastVoteTerm"), 4))
	require.NoError(t, s.votes.Set([]byte("LastVoteCand"), []byte("n2")))
	require.NoError(t, s.votes.SetUint64([]byte("CurrentTerm"), 5))
	require.NoError(t, s.votes.SetUint64([]byte("LastVoteTerm"), 5)) // the crash prevents the write of the candidate
	require.NoError(t, s.Close())

	s = openNode(t, dir, Bolt)
	defer s.Close()
	require.False(t, grantsVote(t, s, "n2", 5))
}

// TestVote_IsKept: after a restart a node grants its vote again to the same candidate only.
func TestVote_IsKept(t *testing.T) {
	dir := t.TempDir()
	s := openNode(t, dir, Bolt)
	require.NoError(t, s.Adopt(testCluster))
	require.NoError(t, s.votes.SetUint64([]byte("CurrentTerm"), 5))
	require.NoError(t, s.votes.SetUint64([]byte("LastVoteTerm"), 5))
	require.NoError(t, s.votes.Set([]byte("LastVoteCand"), []byte("n2")))
	require.NoError(t, s.Close())
	for candidate, granted := range map[string]bool{"n2": true, "n3": false} {
		s = openNode(t, dir, Bolt)
		require.Equal(t, granted, grantsVote(t, s, candidate, 5))
		require.NoError(t, s.Close())
	}
}

// grantsVote runs Raft on a store and requests its vote for a candidate with a short log.
func grantsVote(t *testing.T, s *Store, candidate string, term uint64) bool {
	t.Helper()
	logs, stable, _ := s.Raft()
	address, trans := raft.NewInmemTransport("n1")
	_, caller := raft.NewInmemTransport(raft.ServerAddress(candidate))
	caller.Connect(address, trans)
	conf := raft.DefaultConfig()
	conf.LocalID = "n1"
	conf.HeartbeatTimeout, conf.ElectionTimeout = time.Minute, time.Minute
	conf.Logger = hclog.NewNullLogger()
	r, err := raft.NewRaft(conf, noMachine{}, logs, stable, raft.NewInmemSnapshotStore(), trans)
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Shutdown().Error()) }()
	req := &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(candidate), Addr: []byte(candidate)},
		Term:      term, LastLogIndex: 1, LastLogTerm: 1,
	}
	var resp raft.RequestVoteResponse
	require.NoError(t, caller.RequestVote("n1", address, req, &resp))
	return resp.Granted
}

// noMachine is a state machine for a Raft that applies nothing.
type noMachine struct{}

func (noMachine) Apply(*raft.Log) any                 { return nil }
func (noMachine) Snapshot() (raft.FSMSnapshot, error) { return nil, io.EOF }
func (noMachine) Restore(r io.ReadCloser) error       { return r.Close() }

// A crash can leave the old log beside an installed snapshot. Its entries may differ from that.
func TestCompactedIndex_EndsBeforeTheLog(t *testing.T) {
	s := newLog(t, t.TempDir(), Bolt, 150)
	defer s.Close()
	logs, _, snapshots := s.Raft()
	sink, err := snapshots.Create(1, 100, 3, raft.Configuration{}, 1, nil)
	require.NoError(t, err)
	require.NoError(t, sink.Close())
	require.Zero(t, s.CompactedIndex())

	require.NoError(t, logs.DeleteRange(1, 89))
	require.EqualValues(t, 89, s.CompactedIndex())
	require.NoError(t, logs.DeleteRange(90, 120))
	require.EqualValues(t, 100, s.CompactedIndex())
	require.NoError(t, logs.DeleteRange(121, 150))
	require.EqualValues(t, 100, s.CompactedIndex())
}
