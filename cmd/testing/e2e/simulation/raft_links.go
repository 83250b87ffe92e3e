package simulation

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"time"

	"muster/cmd/testing/e2e/workload"
	"muster/raftnode/raftnodetest"
	"muster/transport/tlsconf"
)

// Raft has several connections between two servers, and a lost packet holds up only one of them.
// So a heartbeat or a vote can overtake the entries that were sent before it.

const (
	// On a sound link, one write in jitterOdds is late by up to maxJitter.
	jitterOdds, maxJitter = 20, 20 * time.Millisecond
	// During a fault, one write in stallOdds is late by up to maxStall.
	stallOdds, maxStall = 8, 2 * time.Second
)

// raftLinks delays each connection of Raft on its own. The mutex of the network guards it.
type raftLinks struct {
	random *rand.Rand
	stalls gate
	// lastArrival is that of all requests so far, by caller and callee.
	lastArrival   map[[2]string]time.Time
	noteOvertaken func()
}

func newRaftLinks(seed uint64, record *workload.Record) *raftLinks {
	return &raftLinks{
		random:        rand.New(rand.NewPCG(seed, linkStream)),
		lastArrival:   map[[2]string]time.Time{},
		noteOvertaken: sync.OnceFunc(func() { record.Reach(requestOvertaken, "links") }),
	}
}

func (l *raftLinks) newTap(caller, callee string) raftnodetest.Tap {
	var hasBegun, isRaft bool
	var arrival time.Time // of the last request on this connection
	return func(byCaller bool, data []byte) time.Duration {
		if !hasBegun {
			hasBegun, isRaft = true, greetsAsPeer(data)
		}
		if !isRaft {
			return 0
		}
		delay := l.drawDelay()
		if at := time.Now().Add(delay); byCaller && at.After(arrival) {
			arrival = at
			l.noteArrival([2]string{caller, callee}, at)
		}
		return delay
	}
}

// greetsAsPeer takes the first write of a connection, with or without TLS.
func greetsAsPeer(data []byte) bool {
	return data[0] == 'M' || bytes.Contains(data, []byte(tlsconf.ProtocolPeer))
}

func (l *raftLinks) drawDelay() time.Duration {
	switch {
	case l.stalls.isHeld() && l.random.IntN(stallOdds) == 0:
		return between(l.random, 0, maxStall)
	case l.random.IntN(jitterOdds) == 0:
		return between(l.random, 0, maxJitter)
	}
	return 0
}

func (l *raftLinks) noteArrival(link [2]string, at time.Time) {
	switch lead := l.lastArrival[link].Sub(at); {
	case lead > time.Second:
		l.noteOvertaken()
	case lead < 0:
		l.lastArrival[link] = at
	}
}

func stallConnections(s *strike) {
	defer s.begin("all", true)()
	s.last(s.links.stalls.hold())
	time.Sleep(maxStall) // until the last message has arrived
}
