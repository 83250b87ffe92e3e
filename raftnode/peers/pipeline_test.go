package peers

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// blocking is a pipeline that blocks until its response is read, as Raft's own does.
type blocking struct {
	responses chan raft.AppendFuture
	sent      []*raft.AppendEntriesRequest
	closed    bool
}

func (p *blocking) AppendEntries(req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sent = append(p.sent, req)
	return nil, nil
}
func (p *blocking) Consumer() <-chan raft.AppendFuture { return p.responses }
func (p *blocking) Close() error                       { p.closed = true; return nil }

type numbered struct {
	raft.AppendFuture
	n int
}

func (numbered) Response() *raft.AppendEntriesResponse { return &raft.AppendEntriesResponse{} }

func TestPipeline_NeverBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := &blocking{responses: make(chan raft.AppendFuture)}
		p := newPipeline(inner, &Transport{network: newTestNetwork(t)}, "n2")
		for i := range 5 {
			inner.responses <- numbered{n: i}
		}
		for i := range 5 {
			require.Equal(t, i, (<-p.Consumer()).(numbered).n)
		}
		inner.responses <- numbered{n: 5}
		require.NoError(t, p.Close())
		require.True(t, inner.closed)
		require.NoError(t, p.Close())
	})
}

func TestPipeline_SendsWhatIsNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := &blocking{}
		p := newPipeline(inner, &Transport{network: newTestNetwork(t)}, "n2")
		defer p.Close()
		entries := []*raft.Log{{Index: 8}}
		for _, step := range []struct {
			after time.Duration
			req   raft.AppendEntriesRequest
			sent  bool
		}{
			{0, raft.AppendEntriesRequest{LeaderCommitIndex: 7}, true},
			{20 * time.Millisecond, raft.AppendEntriesRequest{LeaderCommitIndex: 7}, false},
			{0, raft.AppendEntriesRequest{LeaderCommitIndex: 7, Entries: entries}, true},
			{0, raft.AppendEntriesRequest{LeaderCommitIndex: 7, Entries: entries}, true},
			{0, raft.AppendEntriesRequest{LeaderCommitIndex: 8}, true},
			{quietInterval - 1, raft.AppendEntriesRequest{LeaderCommitIndex: 8}, false},
			{1, raft.AppendEntriesRequest{LeaderCommitIndex: 8}, true},
		} {
			time.Sleep(step.after)
			before := len(inner.sent)
			_, err := p.AppendEntries(&step.req, nil)
			require.NoError(t, err)
			require.Equal(t, step.sent, len(inner.sent) > before, "%+v", step)
		}
	})
}

func TestPipeline_AnnouncesCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner, transport := &blocking{}, &Transport{network: newTestNetwork(t)}
		p := newPipeline(inner, transport, "n2")
		send := func(index, committed uint64) {
			_, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 3, LeaderCommitIndex: committed, Entries: []*raft.Log{{Index: index, Term: 3}}}, nil)
			require.NoError(t, err)
			synctest.Wait()
		}
		announced := func(index, term uint64) []*raft.AppendEntriesRequest {
			before := len(inner.sent)
			transport.Committed(index, term, false)
			synctest.Wait()
			return inner.sent[before:]
		}
		send(8, 6)
		require.Empty(t, announced(7, 3), "a later entry is in flight")
		require.Empty(t, announced(9, 3), "the follower lacks the entry")
		require.Empty(t, announced(8, 4), "another leader has replaced the entry")
		require.Equal(t, []*raft.AppendEntriesRequest{{Term: 3, PrevLogEntry: 8, PrevLogTerm: 3, LeaderCommitIndex: 8}}, announced(8, 3))
		require.Empty(t, announced(8, 3), "it was announced before")
		send(9, 9)
		require.Empty(t, announced(9, 3), "the entry carried its commit index")
		require.Empty(t, announced(10, 3))
		send(10, 9)
		require.EqualValues(t, 10, inner.sent[len(inner.sent)-1].LeaderCommitIndex, "it was committed while it was sent")

		send(11, 10)
		sent := len(inner.sent)
		transport.Committed(11, 3, true)
		synctest.Wait()
		p.sending <- struct{}{} // the timer is not ordered after this read otherwise
		require.Len(t, inner.sent, sent, "a busy leader waits for its next entry")
		<-p.sending
		time.Sleep(busyDelay)
		synctest.Wait()
		require.Len(t, inner.sent, sent+1)
		send(11, 10)
		require.NoError(t, p.Close())
		require.Empty(t, announced(11, 3), "the pipeline is closed")
	})
}
