package session

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/system"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

// oneTerm is a leadership over a state in memory, sealed at every proposal and when the test says
// so.
type oneTerm struct {
	ctx context.Context

	mu      sync.Mutex
	machine *fsmtest.Machine
	sys     *system.System
	sealer  system.Sealer
	begun   chan struct{}
	broken  []string
}

func (o *oneTerm) Context() context.Context                     { return o.ctx }
func (o *oneTerm) Number() uint64                               { return o.machine.Term }
func (o *oneTerm) Begin(s system.Sealer)                        { o.sealer = s; close(o.begun) }
func (o *oneTerm) Declines(*musterv1.Command) *musterv1.Refusal { return nil }
func (o *oneTerm) Resign(string)                                {}
func (o *oneTerm) Poke()                                        {}
func (o *oneTerm) OldestInFlight() (time.Time, bool)            { return time.Time{}, false }
func (o *oneTerm) ReadBarrier(context.Context) error            { return nil }
func (o *oneTerm) Read(read func(*fsm.State)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	read(o.machine.State)
}

func (o *oneTerm) Propose(_ context.Context, c *musterv1.Command) (*musterv1.Outcome, error) {
	return o.seal(c)[0], nil
}

func (o *oneTerm) Submit(ctx context.Context, c *musterv1.Command) (wait func() (*musterv1.Outcome, error)) {
	out, err := o.Propose(ctx, c)
	return func() (*musterv1.Outcome, error) { return out, err }
}

func (o *oneTerm) seal(commands ...*musterv1.Command) []*musterv1.Outcome {
	e := &musterv1.Entry{Format: fsm.EntryFormat, Commands: commands}
	settle := o.sealer.Seal(e, 256<<10)
	if len(e.Commands) == 0 {
		return nil
	}
	e.RaftTerm = o.machine.Term
	o.mu.Lock()
	a := o.machine.Append(e)
	o.broken = append(o.broken, a.Broken...)
	o.sys.Applied(a.Effects)
	o.mu.Unlock()
	if settle != nil {
		settle(a.Outcomes[len(commands):], nil)
	}
	return a.Outcomes
}

// lead starts a System as leader with the state in file, and returns a stream to it.
func lead(t *testing.T, file []byte) (*oneTerm, *stream) {
	state, err := fsm.Decode(bytes.NewReader(file))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	o := &oneTerm{ctx: ctx, machine: fsmtest.NewMachine(), begun: make(chan struct{})}
	o.machine.State = state
	o.machine.Start(nil)
	hub := NewHub("n1", func() *musterv1.LeaderHint { return nil }, func() []string { return nil })
	o.sys = system.New(o, hub, hclog.NewNullLogger())
	hub.Bind(o.sys)
	published, ended := make(chan struct{}), make(chan struct{})
	o.sys.OnLeading(func(leading bool) {
		if leading {
			close(published)
		}
	})
	go func() { o.sys.Lead(o); close(ended) }()
	t.Cleanup(func() { cancel(); <-ended })
	<-published
	s := &stream{hub: hub, out: newOutbox(&hub.relayed), end: func() {}}
	s.session, err = o.sys.Attach(nil, s.out.ackReports, s.out.verdicts)
	require.NoError(t, err)
	s.apply = s.session.Answer
	require.True(t, hub.enter(s))
	return o, s
}

// FuzzSession sends any valid message after a hello. The message must be refused, or change the
// state without breaking its rules.
func FuzzSession(f *testing.F) {
	log, err := fsmtest.ReadLog("../../fsm/testdata/golden/v1.log")
	require.NoError(f, err)
	machine := fsmtest.NewMachine()
	for len(log) > 0 && (len(machine.Log) < 20 || len(helloOfAll(machine).Ranks) < 3) { // until hosts run something
		e := &musterv1.Entry{}
		require.NoError(f, proto.Unmarshal(log[0].Entry, e))
		machine.Term = log[0].Term
		machine.Append(e)
		log = log[1:]
	}
	require.NotEmpty(f, log, "no state has ranks that hosts run")
	machine.Start(nil)
	file, err := fsmtest.Encode(machine.State)
	require.NoError(f, err)
	seeds := relayedMessages(helloOfAll(machine).Members)
	for _, l := range machine.Log {
		seeds = append(seeds, messagesOf(f, l)...)
	}
	for _, m := range seeds {
		b, err := proto.Marshal(m)
		require.NoError(f, err)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m := &musterv1.SessionRequest{}
		if proto.Unmarshal(b, m) != nil || form.Check(m) != nil || manyRanks(m) {
			return
		}
		o, s := lead(t, file)
		answers := &answerer{waiting: make(chan *musterv1.Answer, maxAnswers)} // emptied by the test
		hello := &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: helloOfAll(machine)}}
		require.NoError(t, s.handle(t.Context(), hello, answers))
		if err := s.handle(t.Context(), m, answers); err != nil {
			require.Equal(t, musterv1.Reason_REASON_SUPERSEDED, rpcstatus.Refusal(err).GetReason(), "%v", err)
		}
		close(answers.waiting)
		for a := range answers.waiting {
			_, err := s.propose(t.Context(), []*musterv1.Answer{a})
			require.NoError(t, err)
		}
		o.seal() // reports
		s.out.take()
		require.Empty(t, o.broken)
		o.Read(func(state *fsm.State) { require.NoError(t, state.Check()) })
	})
}

// messagesOf returns the messages that clients would send to produce an entry.
func messagesOf(f *testing.F, l fsmtest.Logged) (out []*musterv1.SessionRequest) {
	e := &musterv1.Entry{}
	require.NoError(f, proto.Unmarshal(l.Entry, e))
	for _, c := range e.Commands {
		switch b := c.Body.(type) {
		case *musterv1.Command_Hello:
			out = append(out, &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: b.Hello}})
		case *musterv1.Command_Report:
			r := &musterv1.SessionReport{Seq: 1, Reports: b.Report.Reports}
			for _, group := range b.Report.Groups {
				r.Alive = append(r.Alive, group.Ranks)
			}
			out = append(out, &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Report{Report: r}})
		case *musterv1.Command_Answers:
			for _, a := range b.Answers.Answers {
				m := &musterv1.SessionRequest{}
				switch b := a.Body.(type) {
				case *musterv1.Answer_Confirm:
					m.Body = &musterv1.SessionRequest_Confirm{Confirm: b.Confirm}
				case *musterv1.Answer_StopResult:
					m.Body = &musterv1.SessionRequest_StopResult{StopResult: b.StopResult}
				case *musterv1.Answer_Started:
					m.Body = &musterv1.SessionRequest_Started{Started: b.Started}
				case *musterv1.Answer_Exited:
					m.Body = &musterv1.SessionRequest_Exited{Exited: b.Exited}
				case *musterv1.Answer_Progress:
					m.Body = &musterv1.SessionRequest_Progress{Progress: b.Progress}
				}
				out = append(out, m)
			}
		}
	}
	return out
}

// relayedMessages returns a post, a receipt and an interest between each member and the next.
func relayedMessages(members []*musterv1.HelloMember) (out []*musterv1.SessionRequest) {
	for i, m := range members {
		next := members[(i+1)%len(members)].Proc
		out = append(out,
			&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Post{Post: &musterv1.Post{
				Stream: 7, Seq: 1, From: &musterv1.Endpoint{Proc: m.Proc, Actor: "a"}, To: &musterv1.Endpoint{Proc: next, Actor: "b"}, Payload: []byte("hello"),
			}}},
			&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Receipt{Receipt: &musterv1.Receipt{
				From: next, Stream: 7, Seq: 1, By: m.Proc, Delivery: musterv1.Delivery_DELIVERY_DELIVERED,
			}}},
			&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Interest{Interest: &musterv1.Interest{
				Member: m.Proc, Known: []*musterv1.Located{{Proc: next, Address: "sim:tcp:a,tcp:b"}}, Ask: []*musterv1.ProcRef{next},
			}}},
		)
	}
	return out
}

// helloOfAll returns a hello of all members in a state.
func helloOfAll(m *fsmtest.Machine) *musterv1.Hello {
	h := &musterv1.Hello{Epoch: m.State.Epoch()}
	v, err := m.State.View(&musterv1.ViewRequest{})
	if err != nil {
		panic(err)
	}
	for _, w := range v.Worlds {
		for _, p := range w.Procs {
			if a := p.Assignment; a == nil || a.Claimed {
				h.Members = append(h.Members, m.Member(p.Proc))
			} else if a.Order != 0 {
				h.Ranks = append(h.Ranks, &musterv1.HeldRank{Proc: p.Proc, Order: a.Order})
			}
		}
	}
	hosts, err := m.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
	if err != nil {
		panic(err)
	}
	for _, host := range hosts.Hosts {
		h.Members = append(h.Members, m.Member(host.Proc))
	}
	return h
}

// manyRanks reports whether a message names too many ranks for a fast test.
func manyRanks(m *musterv1.SessionRequest) bool {
	n := uint32(0)
	for _, r := range m.GetReport().GetAlive() {
		for from, to := range id.Intervals(r.GetRuns()) {
			n += min(to-from, 1<<20)
		}
	}
	return n > 1<<12
}
