package peers

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// quietInterval is the least time between two messages that tell a follower nothing new. Raft wants
// to send one every 50 to 100 ms, beside its heartbeats. They only find a broken connection.
const quietInterval = 250 * time.Millisecond

// busyDelay is about the time between two entries under load.
const busyDelay = 10 * time.Millisecond

// pipeline takes responses from Raft's own pipeline even while Raft does not read them. Raft reads
// none while it sends. If a follower then rejects an entry, sender and reader would wait for each
// other forever, while heartbeats hide the problem (raft#611, raft#612).
type pipeline struct {
	raft.AppendPipeline
	transport *Transport
	follower  raft.ServerID
	responses chan raft.AppendFuture
	stop      func()
	done      chan struct{}
	announcer *time.Timer // calls announce on another goroutine

	// sending is a lock for the fields below. A wait for a mutex would stop the virtual time of tests.
	sending   chan struct{}
	sent      time.Time                 // the last message
	committed uint64                    // the greatest commit index that was sent
	tail      raft.AppendEntriesRequest // a message without entries that follows the last entry
}

// position identifies an entry of the log.
type position struct{ index, term uint64 }

// Committed announces to idle followers that an entry is committed. Raft alone would wait for the
// next entry or its commit timeout, and so would the watchers of those followers. A busy leader
// first waits for busyDelay, since its next entry carries the commit index. Committed never blocks.
func (t *Transport) Committed(index, term uint64, busy bool) {
	t.committed.Store(&position{index, term})
	t.noteCommittedOnFollowers(position{index, term})
	delay := time.Duration(0)
	if busy {
		delay = busyDelay
	}
	for p := range t.pipelines.Range {
		p.(*pipeline).announcer.Reset(delay)
	}
}

func newPipeline(inner raft.AppendPipeline, t *Transport, follower raft.ServerID) *pipeline {
	stop := make(chan struct{})
	p := &pipeline{
		AppendPipeline: inner,
		transport:      t,
		follower:       follower,
		responses:      make(chan raft.AppendFuture),
		stop:           sync.OnceFunc(func() { close(stop) }),
		done:           make(chan struct{}),
		sending:        make(chan struct{}, 1),
	}
	p.announcer = time.AfterFunc(time.Hour, p.announce)
	p.announcer.Stop()
	t.pipelines.Store(p, nil)
	go p.drain(stop)
	return p
}

func (p *pipeline) drain(stop <-chan struct{}) {
	defer close(p.done)
	var unread []raft.AppendFuture // few, because Raft limits the entries in flight
	for {
		var responses chan raft.AppendFuture
		var next raft.AppendFuture
		if len(unread) > 0 {
			responses, next = p.responses, unread[0]
		}
		select {
		case f := <-p.AppendPipeline.Consumer():
			if resp := f.Response(); p.transport.checkResponse(resp.Term) != nil {
				*resp = raft.AppendEntriesResponse{} // makes Raft leave the pipeline; its next message returns the error
			} else if resp.Success {
				p.transport.recordStored(string(p.follower), f.Request())
			}
			unread = append(unread, f)
		case responses <- next:
			unread = unread[1:]
		case <-stop:
			return
		}
	}
}

// AppendEntries sends entries or a new commit index. Consumer returns the response. Raft calls it
// from one goroutine, and ignores the future.
func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.transport.holdBack(p.follower, req); err != nil {
		return nil, err
	}
	if err := p.transport.checkLeading(req.Term); err != nil {
		return nil, err
	}
	p.sending <- struct{}{}
	defer func() {
		<-p.sending
		if at := p.transport.committed.Load(); at != nil && at.index > req.LeaderCommitIndex {
			p.announcer.Reset(0) // another follower was quicker, and announce found this one busy
		}
	}()
	if len(req.Entries) == 0 && req.LeaderCommitIndex <= p.committed && time.Since(p.sent) < quietInterval {
		return nil, nil
	}
	p.sent, p.committed, p.tail = time.Now(), max(p.committed, req.LeaderCommitIndex), *req
	if n := len(req.Entries); n > 0 {
		p.tail.PrevLogEntry, p.tail.PrevLogTerm, p.tail.Entries = req.Entries[n-1].Index, req.Entries[n-1].Term, nil
	}
	return p.AppendPipeline.AppendEntries(req, resp)
}

// announce sends the commit index if the last entry that was sent is committed. The term must match
// as well: a deposed leader may have applied another entry at that index.
func (p *pipeline) announce() {
	select {
	case p.sending <- struct{}{}:
	default:
		return // the follower is not idle
	}
	at, req := p.transport.committed.Load(), p.tail
	defer func() {
		if <-p.sending; p.transport.committed.Load() != at {
			p.announcer.Reset(0) // the call for that commit may have found this one busy
		}
	}()
	isTailCommitted := at != nil && *at == position{req.PrevLogEntry, req.PrevLogTerm}
	if !isTailCommitted || at.index <= p.committed || p.transport.checkLeading(req.Term) != nil {
		return
	}
	p.sent, p.committed, req.LeaderCommitIndex = time.Now(), at.index, at.index
	_, _ = p.AppendPipeline.AppendEntries(&req, &raft.AppendEntriesResponse{}) // Raft's next message fails, too
}

// Consumer returns the responses in order.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close closes the pipeline and waits for its goroutine.
func (p *pipeline) Close() error {
	p.transport.pipelines.Delete(p)
	p.announcer.Stop()
	p.stop()
	<-p.done
	return p.AppendPipeline.Close()
}
