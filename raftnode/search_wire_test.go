package raftnode_test

import (
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"

	"muster/raftnode/raftnodetest"
)

// Each connection delays its messages on its own, so one message overtakes another. A message also
// arrives after its sender has given up or died, as with TCP. The checks compare what a message
// states with the disk of its sender:
//
//	request   a leader sends only the log that it had as leader, and a candidate names its true log
//	response  a server confirms only what it has stored, and nothing of a term that it has left
//	members   only a voter stands, and its members do not change while it does

// messageKind is the first byte of a request of Raft, except for heartbeats.
type messageKind byte

const (
	appendMessage messageKind = iota
	voteMessage
	snapshotMessage
	orderMessage
	preVoteMessage
	heartbeatMessage
	messageKinds
)

func (k messageKind) String() string {
	return [...]string{"append", "vote", "snapshot", "order", "pre-vote", "heartbeat"}[k]
}

// wireRequest has the fields of all kinds of requests.
type wireRequest struct {
	Term                      uint64
	PrevLogEntry, PrevLogTerm uint64
	Entries                   []struct{ Index, Term uint64 }
	LeaderCommitIndex         uint64
	LastLogIndex, LastLogTerm uint64

	kind       messageKind
	calleeTerm uint64 // when the request was sent
}

// end returns the last entry that a request names.
func (q *wireRequest) end() (index, term uint64) {
	switch {
	case len(q.Entries) > 0:
		last := q.Entries[len(q.Entries)-1]
		return last.Index, last.Term
	case q.kind == appendMessage:
		return q.PrevLogEntry, q.PrevLogTerm
	}
	return q.LastLogIndex, q.LastLogTerm
}

func (q *wireRequest) String() string {
	index, term := q.end()
	return fmt.Sprintf("%v(term %d, %d entries to %d/%d, commit %d)", q.kind, q.Term, len(q.Entries), index, term, q.LeaderCommitIndex)
}

type wireResponse struct {
	Term, LastLog    uint64
	Success, Granted bool
}

var wireFormat = &codec.MsgpackHandle{}

// decodeRequest returns nil for other data, such as a greeting or the state in a snapshot. Raft
// writes a small message in one call.
func decodeRequest(data []byte) *wireRequest {
	q := &wireRequest{kind: messageKind(data[0])}
	if q.kind > preVoteMessage || codec.NewDecoderBytes(data[1:], wireFormat).Decode(q) != nil {
		return nil
	}
	if index, _ := q.end(); q.kind == appendMessage && index == 0 && q.LeaderCommitIndex == 0 {
		q.kind = heartbeatMessage
	}
	return q
}

// lossyConn is the caller's end of a connection. It may break in place of a response, so that the
// caller sends a second copy while the first is on its way. A timeout has the same effect, but few
// leaders of the search last that long.
type lossyConn struct {
	net.Conn
	run    *seedRun
	breaks atomic.Bool
}

func (c *lossyConn) Write(data []byte) (int, error) {
	if isInCall := c.breaks.Load(); isInCall && c.run.chance(0.2) { // It cuts the state of a snapshot.
		written, _ := c.Conn.Write(data[:len(data)/2])
		return written, syscall.ECONNRESET
	}
	probability := 0.04
	if messageKind(data[0]) == snapshotMessage {
		probability = 0.5
	}
	if c.run.strikes(lostCalls, probability) {
		c.breaks.Store(true)
	}
	return c.Conn.Write(data)
}

func (c *lossyConn) Read(data []byte) (int, error) {
	if c.breaks.Load() {
		time.Sleep(c.run.faultTime() / 4)
		return 0, syscall.ECONNRESET
	}
	return c.Conn.Read(data)
}

// heldMessages are the requests of one kind on one link, or their responses.
type heldMessages struct {
	caller, callee string
	kind           messageKind
	responses      bool
}

// wire is one connection.
type wire struct {
	*seedRun
	caller, callee *searchServer
	unanswered     []*wireRequest
}

func (r *seedRun) newTap(caller, callee string) raftnodetest.Tap {
	w := &wire{seedRun: r, caller: r.server(caller), callee: r.server(callee)}
	return func(byCaller bool, data []byte) time.Duration {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.writesSnapshot = byCaller && w.isInSnapshot()
		if byCaller {
			return w.request(data)
		}
		return w.respond(data)
	}
}

// isInSnapshot reports whether all that the caller still writes is the state of a snapshot.
func (w *wire) isInSnapshot() bool {
	return len(w.unanswered) > 0 && w.unanswered[0].kind == snapshotMessage
}

func (w *wire) request(data []byte) time.Duration {
	if w.isInSnapshot() {
		return 0
	}
	q := decodeRequest(data)
	if q == nil {
		return 0
	}
	q.calleeTerm = w.callee.syncedTerm
	w.unanswered = append(w.unanswered, q)
	delay := w.delay(heldMessages{w.caller.name, w.callee.name, q.kind, false})
	if q.kind == snapshotMessage && w.strikes(lostCalls, 0.5) {
		delay += w.faultTime()
	}
	w.note("%s>%s %v, late by %v", w.caller.name, w.callee.name, q, delay)
	w.checkRequest(q)
	return delay
}

func (w *wire) respond(data []byte) time.Duration {
	if len(w.unanswered) == 0 {
		return 0
	}
	q := w.unanswered[0]
	w.unanswered = w.unanswered[1:]
	var refusal string
	var a wireResponse
	decoder := codec.NewDecoderBytes(data, wireFormat)
	decoder.MustDecode(&refusal)
	decoder.MustDecode(&a)
	delay := w.delay(heldMessages{w.caller.name, w.callee.name, q.kind, true})
	w.note("%s<%s %v: %+v %s, late by %v", w.caller.name, w.callee.name, q, a, refusal, delay)
	if refusal == "" {
		w.checkResponse(q, a)
	}
	return delay
}

func (w *wire) delay(key heldMessages) time.Duration {
	delay := max(0, time.Until(w.held[key]))
	if w.strikes(jitter, w.lateShare/2) {
		delay += w.faultTime()
	}
	return delay
}

func (w *wire) checkRequest(q *wireRequest) {
	if q.kind == orderMessage || q.kind == preVoteMessage {
		return
	}
	name := w.caller.name
	index, term := q.end()
	end := w.ledger.Entry(name, index, term)
	if q.kind == voteMessage {
		if log := w.ledger.Term(q.Term).Entered[name]; log != end {
			w.fail("request", "%s requests a vote for the log %v, but has stored the term %d beside %v", name, end, q.Term, log)
		}
		if !end.Members[name] && !w.caller.disk.End().Members[name] {
			w.fail("members", "%s requests a vote, but has none itself", name)
		}
		return
	}
	log := w.ledger.Lead(name, q.Term).Log
	if !log.Extends(end) {
		w.fail("request", "%s sends %v in term %d, in which its log was %v", name, end, q.Term, log)
	}
	if q.LeaderCommitIndex > 0 {
		w.ledger.Commit(name, log.UpTo(q.LeaderCommitIndex))
	}
}

func (w *wire) checkResponse(q *wireRequest, a wireResponse) {
	disk := w.callee.disk
	if q.kind == appendMessage && !a.Success && a.LastLog != disk.End().Index {
		w.fail("response", "%s reports that its log ends at %d, but it ends with %v", disk.Name, a.LastLog, disk.End())
	}
	if isAccepted := a.Success || a.Granted; !isAccepted || q.kind == preVoteMessage {
		return
	}
	if q.Term < q.calleeTerm || q.Term > w.callee.syncedTerm {
		w.fail("response", "%s accepts %v in term %d", disk.Name, q, disk.Term)
	}
	if q.kind == voteMessage {
		w.checkGranted(q)
		return
	}
	w.ledger.Term(q.Term).Followed[disk.Name] = time.Now()
	index, term := q.end()
	if q.Term == disk.Term && !disk.End().Extends(w.ledger.Entry(disk.Name, index, term)) {
		w.fail("response", "%s confirms %v, but its log is %v", disk.Name, q, disk.End())
	}
	if q.kind == snapshotMessage && disk.End().Index > index {
		w.reach(snapshotNeedless)
	}
}

func (w *wire) checkGranted(q *wireRequest) {
	if w.ledger.Term(q.Term).Votes[w.callee.name] != w.caller.name {
		w.fail("response", "%s grants %s a vote in term %d that it has not stored", w.callee.name, w.caller.name, q.Term)
	}
	if w.caller.disk.Term > q.Term {
		w.reach(voteLate)
	}
}
