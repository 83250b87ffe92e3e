package pmi

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/pmi"
	"muster/transport/form"
)

// pmiWorld connects the exchanges of agents to the table of a leader. Rank r runs on host r/2, and
// its program is a list of barriers and gets.
type pmiWorld struct {
	t       *testing.T
	random  *rand.Rand
	leader  *pmi.Table
	hosts   []*pmiSession
	ranks   []*pmiProgram
	perRank int // keys in each round
}

// pmiSession is a host with the messages that are on their way.
type pmiSession struct {
	agent   *Host
	begun   bool
	reports []*musterv1.PMIReport
	replies *[]*musterv1.PMIReply
}

// pmiProgram is a keeper with its program.
type pmiProgram struct {
	run    *pmiRun
	state  keeper.PMINews
	keys   []keeper.PMIKey
	orders []keeper.PMIOrder
	step   int
}

const pmiRanks, pmiRounds = 5, 3

func (w *pmiWorld) PMIAttempt(uint64) (fsm.PMIAttempt, bool) {
	return fsm.PMIAttempt{Size: pmiRanks}, true
}
func (w *pmiWorld) Attached(*musterv1.ProcRef) bool { return true }

func (w *pmiWorld) PMIRun(_ uint64, rank uint32) fsm.PMIRun {
	return fsm.PMIRun{Order: uint64(rank) + 1, Host: &musterv1.ProcRef{Rank: rank / 2}}
}

func (s *pmiSession) reconnect() {
	s.begun, s.reports, s.replies = false, nil, new([]*musterv1.PMIReply)
}

func pmiValue(key []byte) []byte { return bytes.Repeat(key, 1024/len(key)) }

// adopt gives a program to the present agent of its host.
func (w *pmiWorld) adopt(rank int) {
	p := w.ranks[rank]
	p.run = &pmiRun{rank: uint32(rank), number: uint64(rank) + 1, wake: func() {}, order: func(o keeper.PMIOrder) { p.orders = append(p.orders, o) }}
	p.orders = append(p.orders, keeper.PMIOrder{Read: true})
}

func (w *pmiWorld) publish(rank, from int) {
	p := w.ranks[rank]
	news := p.state
	news.First, news.Keys = from, p.keys[from:min(from+8, len(p.keys))]
	w.hosts[rank/2].agent.update(p.run, news)
}

// In each round a program has one barrier, and then reads a key of each rank.
func (p *pmiProgram) done() bool { return p.step == pmiRounds*(1+pmiRanks) && p.state.Request == 0 }

// advance lets a program follow an order, or send its next request.
func (w *pmiWorld) advance(rank int) {
	p := w.ranks[rank]
	switch {
	case p.done():
	case len(p.orders) > 0:
		o := p.orders[0]
		if p.orders = p.orders[1:]; o.Read {
			w.publish(rank, o.From)
		} else if o.Request == p.state.Request {
			require.Empty(w.t, o.Failure)
			require.True(w.t, p.state.Get == nil || bytes.Equal(pmiValue(p.state.Get), o.Value), "rank %d lacks %s", rank, p.state.Get)
			if p.state.Request = 0; p.done() {
				w.hosts[rank/2].agent.ended(p.run)
			}
		}
	case p.state.Request == 0:
		from, peer := len(p.keys), p.step%(1+pmiRanks)-1
		p.step++
		p.state.Request, p.state.Get = uint64(p.step), nil
		if peer >= 0 {
			p.state.Get = fmt.Appendf(nil, "%d.%d.%d", peer, 2+w.random.Uint32N(p.state.Round-1), w.random.IntN(w.perRank))
		} else {
			p.state.Round++
			for i := range w.perRank {
				key := fmt.Appendf(nil, "%d.%d.%d", rank, p.state.Round, i)
				p.keys = append(p.keys, keeper.PMIKey{Key: key, Value: pmiValue(key), Round: p.state.Round})
			}
			p.state.Total = len(p.keys)
		}
		w.publish(rank, from)
	}
}

// transmit moves one message of a host in each direction. With faults, it drops some replies.
func (w *pmiWorld) transmit(host int, faults bool) {
	s := w.hosts[host]
	s.reports, s.begun = append(s.reports, s.agent.Reports(!s.begun)...), true
	if replies := s.replies; len(s.reports) > 0 && w.random.IntN(2) == 0 {
		report := s.reports[0]
		s.reports, report.Host = s.reports[1:], &musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST, Rank: uint32(host), Incarnation: 1}
		require.NoError(w.t, form.Check(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Pmi{Pmi: report}}))
		w.leader.Report(report, func(reply *musterv1.PMIReply) { *replies = append(*replies, reply) })
	}
	if replies := *s.replies; len(replies) > 0 && w.random.IntN(2) == 0 {
		if *s.replies = replies[1:]; !faults || w.random.IntN(10) > 0 {
			s.agent.Receive(replies[0])
		}
	}
}

func (w *pmiWorld) finished() (ranks int) {
	for _, p := range w.ranks {
		if p.done() {
			ranks++
		}
	}
	return ranks
}

func (w *pmiWorld) replaceLeader() {
	w.leader = pmi.NewTable(w)
	for _, s := range w.hosts {
		s.reconnect()
	}
}

func (w *pmiWorld) fault() {
	switch host, n := w.random.IntN(len(w.hosts)), w.random.IntN(200); {
	case n == 0:
		w.replaceLeader()
	case n == 1:
		w.hosts[host].reconnect()
	case n == 2 && w.finished() == 0: // only its agent has the keys of a rank that has ended
		w.hosts[host].agent = &Host{}
		w.hosts[host].reconnect()
		for rank := 2 * host; rank < min(2*host+2, pmiRanks); rank++ {
			w.adopt(rank)
		}
	}
}

func TestPMI_ExchangesKeysUnderFaults(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			w := &pmiWorld{t: t, random: rand.New(rand.NewPCG(seed, 0)), perRank: []int{1, 2, 3, 40}[seed%4]}
			for range (pmiRanks + 1) / 2 {
				w.hosts = append(w.hosts, &pmiSession{agent: &Host{}})
			}
			for rank := range pmiRanks {
				w.ranks = append(w.ranks, &pmiProgram{state: keeper.PMINews{Round: 1}})
				w.adopt(rank)
			}
			w.replaceLeader()
			released := false
			for step := 0; w.finished() < pmiRanks; step++ {
				require.Less(t, step, 20_000, "seed %d hangs", seed)
				faults := seed >= 4 && step < 2000
				if faults {
					w.fault()
				}
				if !released && w.finished() > 0 { // the leader dies when a released rank has ended
					released = true
					w.replaceLeader()
				}
				w.advance(w.random.IntN(pmiRanks))
				w.transmit(w.random.IntN(len(w.hosts)), faults)
				if seed >= 4 { // the first seeds must need no retry
					time.Sleep(pmiRetry / 50)
					synctest.Wait()
				}
			}
		})
	}
}

func TestPMI_BoundsTheKeysOfAHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h Host
		value := make([]byte, maxPMIHost/256)
		enter := func(world uint64, attempt uint32, keys int) (failure string) {
			r := &pmiRun{of: machine.Generation{Number: world}, attempt: attempt, wake: func() {}}
			r.order = func(o keeper.PMIOrder) { failure = o.Failure }
			news := keeper.PMINews{Round: 2, Request: 1, Total: keys}
			for range keys {
				news.Keys = append(news.Keys, keeper.PMIKey{Value: value})
			}
			h.update(r, news)
			h.ended(r)
			return failure
		}
		require.Empty(t, enter(1, 1, 200))
		require.Contains(t, enter(2, 1, 200), "more than 256 MiB")
		require.Empty(t, enter(1, 2, 200), "an attempt replaces the one before")
		time.Sleep(pmiRetention + time.Second)
		require.Empty(t, enter(3, 1, 200))
		h.WorldEnded(machine.Generation{Number: 3})
		require.Empty(t, h.exchanges)
	})
}
