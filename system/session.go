package system

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Session connects one client stream to the leadership term in which it was opened. Answer may be
// called concurrently with the other methods, which must be called by one goroutine at a time.
type Session struct {
	l        *leadership
	caller   *musterv1.Caller
	acked    func(uint64)
	verdicts func([]*musterv1.Verdict)

	reporter *reporter                        // nil before Hello
	host     atomic.Pointer[musterv1.ProcRef] // the first host that it speaks for
}

// Attach opens a session in the published term. The callbacks must not block. The error is
// ErrNotLeading, or wraps ErrUnbuilt.
func (s *System) Attach(caller *musterv1.Caller, acked func(seq uint64), verdicts func([]*musterv1.Verdict)) (*Session, error) {
	l, err := s.admitted()
	if err != nil {
		return nil, err
	}
	return &Session{l: l, caller: caller, acked: acked, verdicts: verdicts}, nil
}

// Context ends with the term.
func (s *Session) Context() context.Context { return s.l.term.Context() }

// Term returns the epoch and the Raft term, by which clients compare sessions.
func (s *Session) Term() (epoch, raftTerm uint64) { return s.l.epoch, s.l.term.Number() }

// MachineVersion returns the version of the rules in force.
func (s *Session) MachineVersion() (version uint32) {
	s.l.state.Read(func(st *fsm.State) { version = st.MachineVersion() })
	return version
}

// Settings returns the present settings for members. Callers may keep the result.
func (s *Session) Settings() *musterv1.MemberSettings {
	settings := &musterv1.MemberSettings{}
	s.l.state.Read(func(st *fsm.State) {
		if st.Settings().GetOrphanStop() {
			settings.OrphanNs = st.Settings().GetOrphanNs()
		}
		if host := s.host.Load(); host != nil {
			settings.ClusterId, settings.Extension = st.ClusterID(), st.ExtensionOf(host.GetRank())
		}
	})
	return settings
}

// Fleet returns the number of hosts, and the time that members have to reconnect after a leader
// change.
func (s *Session) Fleet() (hosts int, grace time.Duration) {
	s.l.state.Read(func(st *fsm.State) { hosts, grace = st.HostCount(), time.Duration(st.Settings().GetGraceNs()) })
	return hosts, grace
}

// Hello applies a hello. From then on the session speaks for all of its members without a
// verdict, which Hello returns as speaksFor. number is the state's number after the hello.
func (s *Session) Hello(ctx context.Context, h *musterv1.Hello) (verdicts []*musterv1.Verdict, speaksFor []*musterv1.HelloMember, number uint64, err error) {
	for _, part := range splitHello(h) {
		out, err := s.hello(ctx, part)
		if err != nil {
			return nil, nil, 0, err
		}
		verdicts = append(verdicts, out.GetVerdicts().GetVerdicts()...)
	}
	s.l.state.Read(func(st *fsm.State) { number = st.Number() })
	speaksFor = accepted(h, verdicts)
	isHost := func(m *musterv1.HelloMember) bool { return m.Proc.GetRole() == musterv1.Role_ROLE_HOST }
	if i := slices.IndexFunc(speaksFor, isHost); i >= 0 {
		s.host.Store(speaksFor[i].Proc)
	}
	s.l.absent.remove(speaksFor)
	s.l.returns.count(speaksFor)
	s.l.routes.Remove(speaksFor) // the client repeats its interests
	s.reporter = s.l.collector.newReporter(speaksFor, s.acked, s.verdicts)
	return verdicts, speaksFor, number, nil
}

// hello applies a part of a hello. A refusal is an error of type Refused.
func (s *Session) hello(ctx context.Context, part *musterv1.Hello) (*musterv1.Outcome, error) {
	var refusal *musterv1.Refusal
	if s.l.state.Read(func(st *fsm.State) { _, refusal = st.Authorize(s.caller, part) }); refusal != nil {
		return nil, Refused{refusal}
	}
	out, err := s.l.proposeInTurn(ctx, &musterv1.Command{Body: &musterv1.Command_Hello{Hello: part}, Caller: s.caller})
	if refusal := out.GetRefusal(); refusal != nil {
		return nil, Refused{refusal}
	}
	return out, err
}

// accepted returns the members of a hello without a verdict.
func accepted(h *musterv1.Hello, verdicts []*musterv1.Verdict) (members []*musterv1.HelloMember) {
	refused := make(map[subject]bool, len(verdicts))
	for _, v := range verdicts {
		refused[subjectOf(v.GetProc(), v.GetHeldOrder())] = true
	}
	for _, m := range h.Members {
		if !refused[subjectOf(m.Proc, 0)] {
			members = append(members, m)
		}
	}
	return members
}

// maxHelloBytes bounds the part of a hello that goes into one log entry.
const maxHelloBytes = 64 << 10

// splitHello splits a hello into parts, members before ranks. Each part with ranks repeats the
// hosts.
func splitHello(h *musterv1.Hello) []*musterv1.Hello {
	var parts []*musterv1.Hello
	// Omits Members, Ranks: the loops below add them.
	part, size := &musterv1.Hello{Epoch: h.Epoch}, 0
	reserve := func(m proto.Message, repeated []*musterv1.HelloMember) {
		n := proto.Size(m) + 4
		if size > 0 && size+n > maxHelloBytes {
			parts = append(parts, part)
			// Omits Ranks.
			part, size = &musterv1.Hello{Epoch: h.Epoch, Members: repeated}, 0
		}
		size += n
	}
	var hosts []*musterv1.HelloMember
	for _, m := range h.Members {
		if len(m.Worlds) > 0 { // only Ended needs them
			m = proto.CloneOf(m)
			m.Worlds, m.Again = nil, false
		}
		reserve(m, nil)
		part.Members = append(part.Members, m)
		if m.Proc.GetRole() == musterv1.Role_ROLE_HOST {
			// Omits 9 fields: the first mention of the host has them.
			hosts = append(hosts, &musterv1.HelloMember{Proc: m.Proc, HighestOrder: m.HighestOrder, Nonce: m.Nonce, Again: true})
		}
	}
	for _, r := range h.Ranks {
		reserve(r, hosts)
		part.Ranks = append(part.Ranks, r)
	}
	return append(parts, part)
}

// Ended returns the worlds that have ended, of those that the hosts of a hello ask for.
func (s *Session) Ended(hosts []*musterv1.HelloMember) (ended []*musterv1.WorldEnded) {
	for _, m := range hosts {
		if m.Proc.GetRole() != musterv1.Role_ROLE_HOST {
			continue
		}
		for _, r := range m.GetWorlds() {
			s.l.state.Read(func(st *fsm.State) { // for each world, so that the lock is held briefly
				if e := st.EndOf(m.Proc, r); e != nil {
					ended = append(ended, e)
				} else if st.MayHaveHad(m.Proc, r.GetGeneration()) {
					s.l.former.add(r.GetGeneration(), m.Proc) // or a present one, which does no harm
				}
			})
		}
	}
	return ended
}

// DeliverOrders sends members the orders that they have not confirmed. Call it once Sessions
// finds the stream that speaks for them.
func (s *Session) DeliverOrders(members []*musterv1.HelloMember) {
	for _, m := range members {
		s.l.orders.Add(m.Proc)
	}
}

// Report queues a message for the log and does not block. Before Hello it does nothing. The error
// wraps ErrTooMuch.
func (s *Session) Report(m *musterv1.SessionReport) error {
	if s.reporter == nil {
		return nil
	}
	return s.reporter.report(m)
}

// SpeaksForHost reports whether a host is among the members of the session. Call it after Hello.
func (s *Session) SpeaksForHost() bool { return s.reporter.speaksForHost() }

// ErrNotSpeaker means that a session answers for a member without having proven to be that member.
var ErrNotSpeaker = errors.New("this session does not speak for it")

// Check checks that the session speaks for the member that answers, or for the host of the rank
// concerned. It stores that host in the answer. Call Check after Hello. The error wraps
// ErrNotSpeaker.
func (s *Session) Check(a *musterv1.Answer) error {
	switch body := a.Body.(type) {
	case *musterv1.Answer_Confirm:
		return s.checkOwn(body.Confirm.GetProc())
	case *musterv1.Answer_StopResult:
		return s.checkOwn(body.StopResult.GetProc())
	case *musterv1.Answer_Started:
		return s.checkRank(a, body.Started.GetProc(), body.Started.GetOrder())
	case *musterv1.Answer_Exited:
		return s.checkRank(a, body.Exited.GetProc(), body.Exited.GetOrder())
	case *musterv1.Answer_Progress:
		return s.checkOwn(body.Progress.GetHost()) // the state checks the ranks
	case *musterv1.Answer_Gpus:
		return s.checkOwn(body.Gpus.GetHost())
	}
	return nil
}

func (s *Session) checkOwn(p *musterv1.ProcRef) error {
	if !s.reporter.speaksFor(p) {
		return fmt.Errorf("incarnation %d of %s: %w", p.GetIncarnation(), id.SeatOf(p), ErrNotSpeaker)
	}
	return nil
}

// checkRank finds the host that runs a rank. A host may also answer for a spawn order that has
// ended in the state, for example after a restore. Such an answer is accepted and has no effect.
func (s *Session) checkRank(a *musterv1.Answer, p *musterv1.ProcRef, order uint64) error {
	var host *musterv1.ProcRef
	over := false
	s.l.state.Read(func(st *fsm.State) { host, over = st.HostOfRun(p, order), st.HeldVerdict(p, order) != nil })
	switch {
	case host != nil && s.reporter.speaksFor(host):
		a.Host = host
	case !over || !s.reporter.speaksForHost():
		return fmt.Errorf("the host of %s: %w", id.SeatOf(p), ErrNotSpeaker)
	}
	return nil
}

// Answer applies answers to orders, all or none of them. The outcome may contain verdicts.
func (s *Session) Answer(ctx context.Context, a *musterv1.Answers) (*musterv1.Outcome, error) {
	return s.l.proposeInTurn(ctx, &musterv1.Command{Body: &musterv1.Command_Answers{Answers: a}, Caller: s.caller})
}

// Post sends a post to its addressee's session. The sender, which this session speaks for, becomes
// interested in the addressee's address. A receipt means that the post was dropped; after nil, the
// addressee's session sends the receipt.
func (s *Session) Post(p *musterv1.Post) *musterv1.Receipt {
	r := &musterv1.Receipt{From: p.From.Proc, Stream: p.Stream, Seq: p.Seq}
	var to *musterv1.ProcRef
	s.l.state.Read(func(st *fsm.State) {
		if reaches(st, s.caller, p.To.Proc) {
			to, r.Delivery, r.Detail = st.Addressee(p.To.Proc)
		} else {
			r.Delivery, r.Detail = musterv1.Delivery_DELIVERY_UNKNOWN_WORLD, "there is no world "+p.To.Proc.GetWorld()
		}
	})
	if to == nil {
		return r
	}
	p.To.Proc = to
	s.l.routes.Add(p.From.Proc, to) // before the post, so that the address arrives before the receipt
	r.Delivery = s.l.sessions.SendPost(p)
	if r.Delivery == musterv1.Delivery_DELIVERY_UNSPECIFIED {
		return nil
	}
	return r
}

// Receipt sends the receipt of an addressee that this session speaks for to the sender of the
// post.
func (s *Session) Receipt(r *musterv1.Receipt) {
	sender, expected := s.l.sessions.Caller(r.From), false
	if s.l.state.Read(func(st *fsm.State) { expected = reaches(st, sender, r.By) }); expected {
		s.l.sessions.SendReceipt(r)
	}
}

// Signalled passes on the answer of a host that this session speaks for.
func (s *Session) Signalled(r *musterv1.Signalled) { s.l.signals.answer(r) }

// Interest updates the list of members whose addresses a member of this session wants.
func (s *Session) Interest(i *musterv1.Interest) { s.l.routes.Update(i) }

// Close ends the session. No other session speaks for the given members.
func (s *Session) Close(absent []*musterv1.HelloMember) {
	s.l.absent.pruneIfFull(s.l.state)
	s.l.absent.add(absent, s.l.clock.NowNs())
	s.l.routes.Remove(absent)
}
