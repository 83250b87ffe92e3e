package raftlog

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// LatestEntries is the length of a listing that has no first index.
const LatestEntries = 50

// Reader returns one page of a log.
type Reader func(context.Context, *musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error)

// List returns the entries from an index on, or the latest ones if from is 0, oldest first. Its
// NextIndex is where later entries begin. With an error it also returns what it has read, or nil.
func List(ctx context.Context, read Reader, from uint64, all bool) (*musterv1.RaftLogResponse, error) {
	if from == 0 {
		return listLatest(ctx, read, all)
	}
	list, err := read(ctx, &musterv1.RaftLogRequest{From: from, All: all})
	if err != nil {
		return nil, err
	}
	end := list.LastIndex // A busy log would never let the listing end.
	for list.NextIndex <= end {
		page, err := read(ctx, &musterv1.RaftLogRequest{From: list.NextIndex, All: all})
		if err != nil {
			return list, err
		}
		if page.FirstIndex > list.NextIndex { // Compaction has overtaken the listing, which must have no gap.
			list.Entries, list.FirstIndex = nil, page.FirstIndex
		}
		list.Entries = append(list.Entries, page.Entries...)
		list.LastIndex, list.NextIndex = page.LastIndex, page.NextIndex
	}
	return list, nil
}

func listLatest(ctx context.Context, read Reader, all bool) (*musterv1.RaftLogResponse, error) {
	list, err := read(ctx, &musterv1.RaftLogRequest{Backward: true, All: all})
	if err != nil {
		return nil, err
	}
	for err == nil && hasMore(list) && len(list.Entries) < LatestEntries {
		var page *musterv1.RaftLogResponse
		page, err = read(ctx, &musterv1.RaftLogRequest{From: list.NextIndex, Backward: true, All: all})
		if err == nil {
			list.Entries = append(list.Entries, page.Entries...)
			list.FirstIndex, list.NextIndex = page.FirstIndex, page.NextIndex
		}
	}
	list.Entries = list.Entries[:min(len(list.Entries), LatestEntries)]
	slices.Reverse(list.Entries)
	list.NextIndex = list.LastIndex + 1
	return list, err
}

// ListStopped is List for the data directory of a stopped server, which it does not change. The
// warning describes damage through which the log may have lost its end.
func ListStopped(ctx context.Context, dir string, from uint64, all bool) (list *musterv1.RaftLogResponse, warning string, err error) {
	warning, err = storage.ReadLog(dir, func(store raft.LogStore, committed, last uint64) (err error) {
		log := Log{Store: store, Last: last, Committed: committed}
		read := func(ctx context.Context, q *musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error) {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			return log.Page(q)
		}
		list, err = List(ctx, read, from, all)
		return err
	})
	return list, warning, err
}
