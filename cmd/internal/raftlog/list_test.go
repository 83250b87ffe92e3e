package raftlog

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

var tick = &musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}}

// logOf returns a committed log in which each hundredth entry has a stop, and the others a tick.
func logOf(t *testing.T, last uint64, reason string) Log {
	store := raft.NewInmemStore()
	for index := uint64(1); index <= last; index++ {
		command := tick
		if index%100 == 0 {
			command = &musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Reason: reason}}}
		}
		data, err := proto.Marshal(&musterv1.Entry{Format: fsm.EntryFormat, Commands: []*musterv1.Command{command}})
		require.NoError(t, err)
		require.NoError(t, store.StoreLog(&raft.Log{Index: index, Term: 2, Data: data}))
	}
	return Log{Store: store, Last: last, Committed: last}
}

// readerOf calls after when a page has been read.
func readerOf(l *Log, after func()) Reader {
	return func(_ context.Context, q *musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error) {
		defer after()
		return l.Page(q)
	}
}

func requireIndexes(t *testing.T, list *musterv1.RaftLogResponse, from, to, step uint64) {
	t.Helper()
	var want, got []uint64
	for index := from; index <= to; index += step {
		want = append(want, index)
	}
	for _, entry := range list.Entries {
		got = append(got, entry.Index)
	}
	require.Equal(t, want, got)
}

func TestList_SelectsEntries(t *testing.T) {
	const latest = 0
	for name, c := range map[string]struct {
		compacted, from   uint64
		all               bool
		first, last, step uint64
	}{
		"the latest":               {0, latest, false, 1100, 6000, 100},
		"the latest of all":        {0, latest, true, 6001, 6050, 1},
		"fewer than the latest":    {5000, latest, false, 5100, 6000, 100},
		"from an index":            {0, 200, false, 200, 6000, 100},
		"from a compacted index":   {3000, 1, true, 3001, 6050, 1},
		"from beyond the end":      {0, 7000, true, 1, 0, 1},
		"the latest of no entries": {6050, latest, true, 1, 0, 1},
		"all of no entries":        {6050, 1, true, 1, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			log := logOf(t, 6050, "")
			if c.compacted > 0 {
				require.NoError(t, log.Store.DeleteRange(1, c.compacted))
			}
			list, err := List(t.Context(), readerOf(&log, func() {}), c.from, c.all)
			require.NoError(t, err)
			requireIndexes(t, list, c.first, c.last, c.step)
			require.Equal(t, c.compacted+1, list.FirstIndex)
			require.Equal(t, max(6051, c.from), list.NextIndex)
		})
	}
}

func TestPage_IsBounded(t *testing.T) {
	page, err := logOf(t, 5000, "").Page(&musterv1.RaftLogRequest{})
	require.NoError(t, err)
	require.EqualValues(t, 1+pageEntries, page.NextIndex, "omitted entries count")

	page, err = logOf(t, 5000, strings.Repeat("x", pageBytes/2)).Page(&musterv1.RaftLogRequest{})
	require.NoError(t, err)
	requireIndexes(t, page, 100, 200, 100)
}

func TestList_EndsInALogThatGrowsFaster(t *testing.T) {
	log := logOf(t, 9000, "")
	log.Last = 1500
	list, err := List(t.Context(), readerOf(&log, func() { log.Last += 2000 }), 1, true)
	require.NoError(t, err)
	requireIndexes(t, list, 1, 2*pageEntries, 1)
	require.EqualValues(t, 2*pageEntries+1, list.NextIndex)
}

func TestList_HasNoGapAfterACompaction(t *testing.T) {
	log := logOf(t, 5000, "")
	list, err := List(t.Context(), readerOf(&log, func() { require.NoError(t, log.Store.DeleteRange(1, 3000)) }), 1, true)
	require.NoError(t, err)
	requireIndexes(t, list, 3001, 5000, 1)
	require.EqualValues(t, 3001, list.FirstIndex)
}

// damagedLog cannot read the entry 250.
type damagedLog struct{ raft.LogStore }

func (d damagedLog) GetLog(index uint64, l *raft.Log) error {
	if index == 250 {
		return errors.New("bad checksum")
	}
	return d.LogStore.GetLog(index, l)
}

func TestList_KeepsWhatPrecedesDamage(t *testing.T) {
	log := logOf(t, 500, "")
	log.Store = damagedLog{log.Store}
	list, err := List(t.Context(), readerOf(&log, func() {}), 1, false)
	require.ErrorContains(t, err, "bad checksum")
	requireIndexes(t, list, 100, 200, 100)

	list, err = List(t.Context(), readerOf(&log, func() {}), 0, false)
	require.ErrorContains(t, err, "bad checksum")
	requireIndexes(t, list, 300, 500, 100)
}

func TestPage_MarksUnknownAndUncommittedEntries(t *testing.T) {
	log := logOf(t, 1, "")
	newerCommand, err := proto.Marshal(&musterv1.Entry{Format: fsm.EntryFormat, Commands: []*musterv1.Command{{}}})
	require.NoError(t, err)
	require.NoError(t, log.Store.StoreLogs([]*raft.Log{{Index: 2, Data: []byte("\xff")}, {Index: 3, Data: newerCommand}}))
	log.Committed, log.Last = 2, 3
	page, err := log.Page(&musterv1.RaftLogRequest{})
	require.NoError(t, err)
	requireIndexes(t, page, 2, 3, 1)
	for _, entry := range page.Entries {
		require.Equal(t, kindUnknown, entry.Commands[0].Kind)
		require.Equal(t, entry.Index == 3, entry.MaybeUncommitted)
	}
}
