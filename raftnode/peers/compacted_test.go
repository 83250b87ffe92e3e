package peers

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestSkipCovered(t *testing.T) {
	request := func(previous, commit uint64, indexes ...uint64) *raft.AppendEntriesRequest {
		q := &raft.AppendEntriesRequest{PrevLogEntry: previous, PrevLogTerm: min(previous, 1), LeaderCommitIndex: commit, Entries: []*raft.Log{}}
		for _, index := range indexes {
			q.Entries = append(q.Entries, &raft.Log{Index: index})
		}
		return q
	}
	const covered = 10
	for name, test := range map[string]struct{ sent, want *raft.AppendEntriesRequest }{
		"after the snapshot": {request(11, 20, 12), request(11, 12, 12)},
		"at its end":         {request(10, 20, 11), request(0, 11, 11)},
		"across its end":     {request(8, 20, 9, 10, 11), request(0, 11, 11)},
		"within it":          {request(7, 20, 8, 9), request(0, 9)},
		"only a commit":      {request(10, 20), request(0, covered)},
	} {
		limitCommit(test.sent)
		skipCovered(test.sent, covered)
		require.Equal(t, test.want, test.sent, name)
	}
}
