package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A page ends when it has read this many entries or bytes. Entries that it omits count too, so a
// read costs no more in a log that is full of heartbeats.
const pageEntries, pageBytes = 1024, 256 << 10

// Log is a Raft log that can be read up to the index Last.
type Log struct {
	Store raft.LogStore
	Last  uint64
	// Committed is the last entry that is known to be committed.
	Committed uint64
}

// Page answers a request. If an entry is unreadable, the page ends before it, and a page that
// starts at that entry fails.
func (l Log) Page(q *musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error) {
	first, err := l.Store.FirstIndex()
	if err != nil {
		return nil, fmt.Errorf("read the log: %w", err)
	}
	if first == 0 { // a snapshot has replaced the whole log
		first = l.Last + 1
	}
	page := &musterv1.RaftLogResponse{FirstIndex: first, LastIndex: l.Last, NextIndex: max(q.From, first)}
	if q.Backward {
		page.NextIndex = min(cmp.Or(q.From, l.Last), l.Last)
	}
	for entries, bytes := 0, 0; hasMore(page) && entries < pageEntries && bytes < pageBytes; entries++ {
		var stored raft.Log
		err := l.Store.GetLog(page.NextIndex, &stored)
		wasJustCompacted := errors.Is(err, raft.ErrLogNotFound) // the next page will say so
		if err != nil && entries == 0 && !wasJustCompacted {
			return nil, fmt.Errorf("read the log: %w", err)
		}
		if err != nil {
			break
		}
		bytes += len(stored.Data)
		entry := summarizeEntry(&stored)
		entry.MaybeUncommitted = entry.Index > l.Committed
		if !q.All {
			entry.Commands = slices.DeleteFunc(entry.Commands, isRoutine)
		}
		if len(entry.Commands) > 0 {
			page.Entries = append(page.Entries, entry)
		}
		if q.Backward {
			page.NextIndex--
		} else {
			page.NextIndex++
		}
	}
	return page, nil
}

func hasMore(page *musterv1.RaftLogResponse) bool {
	return page.FirstIndex <= page.NextIndex && page.NextIndex <= page.LastIndex
}

// summarizeEntry presents an entry of Raft itself as one with a single command.
func summarizeEntry(stored *raft.Log) *musterv1.RaftLogEntry {
	summary := &musterv1.RaftLogEntry{Index: stored.Index, Term: stored.Term}
	entry := &musterv1.Entry{}
	switch {
	case stored.Type == raft.LogNoop:
		summary.Commands = []*musterv1.RaftLogCommand{{Kind: kindNoOp}}
	case stored.Type == raft.LogConfiguration:
		summary.Commands = []*musterv1.RaftLogCommand{{Kind: kindConfiguration, Subject: servers(stored.Data)}}
	case proto.Unmarshal(stored.Data, entry) != nil, entry.Format != fsm.EntryFormat:
		summary.Commands = []*musterv1.RaftLogCommand{{Kind: kindUnknown}}
	default:
		summary.UnixMs = entry.WallMs
		for _, c := range entry.Commands {
			if start := c.GetTermStart(); start != nil { // its entry is not stamped
				summary.UnixMs = int64(start.UnixMicros / 1000)
			}
			summary.Commands = append(summary.Commands, summarize(c))
		}
	}
	return summary
}

// servers lists the servers of a Raft configuration.
func servers(configuration []byte) string {
	var names []string
	for _, s := range raft.DecodeConfiguration(configuration).Servers {
		text := name(string(s.ID))
		if s.Suffrage != raft.Voter {
			text += " (no vote)"
		}
		names = append(names, text)
	}
	return strings.Join(names, ", ")
}
