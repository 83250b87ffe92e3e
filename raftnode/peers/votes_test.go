package peers

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// The leader of term 5 sends entry 9, a configuration. It commits something after a second.
func TestAwaitDemotion(t *testing.T) {
	const never = rpcTimeout + commitPollInterval
	for name, c := range map[string]struct {
		suffrage     raft.ServerSuffrage
		term, commit uint64
		voters       []string
		committed    position
		want         time.Duration
	}{
		"a voter":                {suffrage: raft.Voter, term: 5},
		"a committed entry":      {suffrage: raft.Nonvoter, term: 5, commit: 9},
		"a demotion":             {suffrage: raft.Nonvoter, term: 5, voters: []string{"b"}, committed: position{9, 5}, want: time.Second},
		"an inherited demotion":  {suffrage: raft.Nonvoter, term: 4, committed: position{10, 5}, want: time.Second},
		"a later promotion":      {suffrage: raft.Nonvoter, term: 4, voters: []string{"b"}},
		"an earlier commit":      {suffrage: raft.Nonvoter, term: 5, committed: position{8, 5}, want: never},
		"another leader's entry": {suffrage: raft.Nonvoter, term: 5, committed: position{9, 6}, want: never},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				transport := &Transport{network: &Network{cfg: Config{Self: Peer{Name: "a"},
					Voters: func() []string { return c.voters }, Leader: func() string { return "a" }}}}
				data := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "a"}, {ID: "b", Suffrage: c.suffrage}}})
				defer time.AfterFunc(time.Second, func() { transport.Committed(c.committed.index, c.committed.term, false) }).Stop()
				start := time.Now()
				err := transport.awaitDemotion("b", &raft.AppendEntriesRequest{Term: 5, LeaderCommitIndex: c.commit,
					Entries: []*raft.Log{{Index: 9, Term: c.term, Type: raft.LogConfiguration, Data: data}}})
				require.Equal(t, c.want == never, err != nil, err)
				require.InDelta(t, c.want, time.Since(start), float64(commitPollInterval))
			})
		})
	}
}
