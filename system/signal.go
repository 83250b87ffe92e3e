package system

import (
	"context"
	"slices"
	"sync"
	"time"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// signalTimeout is how long hosts have to answer a signal.
	signalTimeout = time.Second
	// maxMissed bounds the ranks in an answer.
	maxMissed = 1000
)

// Signal sends a signal to the programs of a world that run on hosts, once. No log contains it: it
// changes no state, and a program that starts later must not get it.
func (s *System) Signal(
	ctx context.Context, caller *musterv1.Caller, q *musterv1.SignalRequest,
) (*musterv1.SignalResponse, error) {
	l, err := s.admitted()
	if err != nil {
		return nil, err
	}
	if err := l.term.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	hosts, missed, err := l.signalTargets(caller, q)
	if err != nil {
		return nil, err
	}
	r := &musterv1.SignalResponse{Running: uint32(len(missed))}
	answers := make(chan *musterv1.Signalled, len(hosts))
	for _, order := range hosts {
		forget := l.signals.await(order, answers)
		defer forget()
		l.sessions.SendSignal(order)
	}
	timeout := time.NewTimer(signalTimeout)
	defer timeout.Stop()
	hasAnswered := map[id.Member]bool{}
waiting:
	for range hosts {
		select {
		case a := <-answers:
			hasAnswered[id.MemberOf(a.GetHost())] = true
			for _, order := range a.GetOrders() {
				delete(missed, order) // a rank counts as missed until its host answers
			}
		case <-timeout.C:
			break waiting
		case <-ctx.Done():
			break waiting
		}
	}
	r.Delivered = r.Running - uint32(len(missed))
	for _, p := range missed {
		r.Missed = append(r.Missed, p.Rank)
		if !p.Started && hasAnswered[id.MemberOf(p.Host)] {
			r.Unstarted++
		}
	}
	slices.Sort(r.Missed)
	r.Missed = r.Missed[:min(len(r.Missed), maxMissed)]
	return r, nil
}

// signalTargets returns the message for each host that runs a requested program, and those
// programs by spawn order. It reads the state in pages, and authorizes the caller for each.
func (l *leadership) signalTargets(
	caller *musterv1.Caller, q *musterv1.SignalRequest,
) (hosts map[id.Member]*musterv1.RankSignal, ranks map[uint64]fsm.Program, err error) {
	hosts = map[id.Member]*musterv1.RankSignal{}
	ranks = map[uint64]fsm.Program{}
	from := uint32(0)
	if q.GetOneRank() {
		from = q.GetRank()
	}
	for {
		var programs []fsm.Program
		var refusal *musterv1.Refusal
		l.state.Read(func(st *fsm.State) {
			_, refusal = st.Authorize(caller, q)
			programs, from = st.Programs(q.GetWorld(), from)
		})
		if refusal != nil {
			return nil, nil, Refused{refusal}
		}
		for _, p := range programs {
			if q.GetOneRank() && p.Rank != q.GetRank() {
				continue
			}
			host := id.MemberOf(p.Host)
			if hosts[host] == nil {
				hosts[host] = &musterv1.RankSignal{Host: p.Host, Signal: q.GetSignal(), Scope: q.GetScope()}
			}
			hosts[host].Orders = append(hosts[host].Orders, p.Order)
			ranks[p.Order] = p
		}
		if from == 0 || q.GetOneRank() {
			return hosts, ranks, nil
		}
	}
}

// signals are those that hosts have not answered. The zero value is ready for use. Safe for
// concurrent use.
type signals struct {
	mu      sync.Mutex
	last    uint64
	waiting map[signalKey]chan<- *musterv1.Signalled
}

// signalKey includes the host, so that no other one can answer.
type signalKey struct {
	number uint64
	host   id.Member
}

// await gives a signal its id. The answer goes to a channel that must have room for it, until
// forget is called.
func (s *signals) await(order *musterv1.RankSignal, answer chan<- *musterv1.Signalled) (forget func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiting == nil {
		s.waiting = map[signalKey]chan<- *musterv1.Signalled{}
	}
	s.last++
	key := signalKey{s.last, id.MemberOf(order.Host)}
	order.Id, s.waiting[key] = s.last, answer
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.waiting, key)
	}
}

// answer passes on the first answer to a signal.
func (s *signals) answer(r *musterv1.Signalled) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := signalKey{r.GetId(), id.MemberOf(r.GetHost())}
	if answer := s.waiting[key]; answer != nil {
		delete(s.waiting, key)
		answer <- r
	}
}
