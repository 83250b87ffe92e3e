package system

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// fakeTerm is a Term and a State in memory. Entries are sealed when the test calls seal, or at
// once if auto is set.
type fakeTerm struct {
	ctx    context.Context
	cancel context.CancelFunc
	auto   bool
	pokes  int

	submitted, waited, inFlight int // commands; inFlight is the maximum of their difference

	resigned int

	duringRead   func()
	duringSubmit func(*musterv1.Command)

	mu      sync.Mutex
	machine *fsmtest.Machine
	sealer  Sealer
	sys     *System
}

func newFake(t testing.TB, settings *musterv1.Settings) (*fakeTerm, *fakeSessions, *System) {
	f := &fakeTerm{machine: fsmtest.NewMachine()}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	t.Cleanup(func() { f.cancel() })
	f.machine.Start(settings)
	sessions := &fakeSessions{attached: map[id.Member]bool{}}
	f.sys = New(f, sessions, hclog.NewNullLogger())
	return f, sessions, f.sys
}

// nextTerm starts the next leadership of this node.
func (f *fakeTerm) nextTerm() {
	f.cancel()
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.machine.Start(nil)
}

func (f *fakeTerm) Context() context.Context                     { return f.ctx }
func (f *fakeTerm) Number() uint64                               { return f.machine.Term }
func (f *fakeTerm) Begin(s Sealer)                               { f.sealer = s }
func (f *fakeTerm) Declines(*musterv1.Command) *musterv1.Refusal { return nil }
func (f *fakeTerm) Resign(string)                                { f.resigned++; f.cancel() }
func (f *fakeTerm) OldestInFlight() (time.Time, bool)            { return time.Time{}, false }
func (f *fakeTerm) ReadBarrier(context.Context) error            { return nil }
func (f *fakeTerm) Read(read func(*fsm.State)) {
	f.mu.Lock()
	duringRead := f.duringRead
	f.mu.Unlock()
	if duringRead != nil {
		duringRead()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	read(f.machine.State)
}

func (f *fakeTerm) Poke() {
	f.mu.Lock()
	f.pokes++
	f.mu.Unlock()
	if f.auto {
		f.seal()
	}
}

// poked returns the number of calls of Poke.
func (f *fakeTerm) poked() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.pokes
}

func (f *fakeTerm) Propose(ctx context.Context, c *musterv1.Command) (*musterv1.Outcome, error) {
	return f.Submit(ctx, c)()
}

func (f *fakeTerm) Submit(_ context.Context, c *musterv1.Command) (wait func() (*musterv1.Outcome, error)) {
	if f.duringSubmit != nil {
		f.duringSubmit(c)
	}
	_, outcomes := f.seal(c)
	f.inFlight = max(f.inFlight, f.submitted-f.waited+1)
	f.submitted++
	return func() (*musterv1.Outcome, error) { f.waited++; return outcomes[0], nil }
}

// seal completes an entry, applies it and settles it.
func (f *fakeTerm) seal(commands ...*musterv1.Command) (*musterv1.Entry, []*musterv1.Outcome) {
	e := &musterv1.Entry{Format: fsm.EntryFormat, RaftTerm: f.machine.Term, Commands: commands}
	settle := f.sealer.Seal(e, 256<<10)
	if len(e.Commands) == 0 {
		return e, nil
	}
	f.mu.Lock()
	a := f.machine.Append(e)
	f.sys.Applied(a.Effects)
	f.mu.Unlock()
	if settle != nil {
		settle(a.Outcomes[len(commands):], nil)
	}
	return e, a.Outcomes
}

// fakeSessions records all messages.
type fakeSessions struct {
	mu       sync.Mutex
	orders   []*musterv1.Order
	batches  int // of orders
	verdicts []*musterv1.Verdict
	ended    []string // a host and a world
	posts    []*musterv1.Post
	updates  []*musterv1.AddressUpdate
	attached map[id.Member]bool
	usage    map[uint32]*musterv1.HostUsage // by host
}

func (s *fakeSessions) SendOrders(_ *musterv1.ProcRef, orders []*musterv1.Order) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.orders = append(s.orders, orders...)
	s.batches++
}

func (s *fakeSessions) SendVerdict(v *musterv1.Verdict) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.verdicts = append(s.verdicts, v)
}

func (s *fakeSessions) SendEnded(host *musterv1.ProcRef, e *musterv1.WorldEnded) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = append(s.ended, fmt.Sprintf("host %d: %s %v", host.Rank, e.World, e.Status))
}

func (s *fakeSessions) SendPost(p *musterv1.Post) musterv1.Delivery {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.attached[id.MemberOf(p.To.Proc)] {
		return musterv1.Delivery_DELIVERY_AWAY
	}
	s.posts = append(s.posts, p)
	return musterv1.Delivery_DELIVERY_UNSPECIFIED
}

func (s *fakeSessions) SendNotices(*musterv1.Notices) {}

func (s *fakeSessions) SendSettings() {}

func (s *fakeSessions) SendSignal(*musterv1.RankSignal) {}

func (s *fakeSessions) SendReceipt(*musterv1.Receipt) {}

func (s *fakeSessions) SendAddress(u *musterv1.AddressUpdate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updates = append(s.updates, u)
}

func (s *fakeSessions) Attached(p *musterv1.ProcRef) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.attached[id.MemberOf(p)]
}

// member joins a member to world w.
func (f *fakeTerm) member(t testing.TB, rank uint32) *musterv1.ProcRef {
	t.Helper()
	return f.join(t, &musterv1.JoinRequest{World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: rank, Key: "k", Machine: "m"})
}

// host joins a host with one slot.
func (f *fakeTerm) host(t testing.TB, name string) *musterv1.ProcRef {
	t.Helper()
	return f.join(t, &musterv1.JoinRequest{Role: musterv1.Role_ROLE_HOST, Key: name, Machine: name, Host: &musterv1.HostSpec{Slots: 1}})
}

// gang creates a world that hosts run, with one rank each.
func (f *fakeTerm) gang(t testing.TB, world string, procs uint32) {
	t.Helper()
	out, err := f.Propose(f.ctx, &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
		Meta: &musterv1.RequestMeta{Id: []byte(fmt.Sprintf("%16s", world)), Issued: f.machine.State.Number()},
		Spec: &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Dims: []uint32{procs}}, ProcsPerHost: 1, Exec: &musterv1.Exec{Program: "train"}},
	}}})
	require.NoError(t, err)
	require.NotNil(t, out.GetUpsertWorld(), "%v", out)
	f.place()
}

// place applies one plan of the scheduler, for tests that do not run the leader's loops.
func (f *fakeTerm) place() { f.seal(f.machine.Plan().Commands...) }

func (f *fakeTerm) join(t testing.TB, j *musterv1.JoinRequest) *musterv1.ProcRef {
	t.Helper()
	j.Nonce, j.Issued = []byte(fmt.Sprintf("nonce-%010d", f.machine.State.Number())), f.machine.State.Number()
	out, err := f.Propose(f.ctx, &musterv1.Command{Body: &musterv1.Command_Join{Join: j}})
	require.NoError(t, err)
	require.NotNil(t, out.GetJoin(), "%v", out)
	return out.GetJoin().Proc
}

// lead publishes a leadership like System.Lead, but without goroutines: the test steps the clock
// and checks the deadlines.
func (f *fakeTerm) lead() *leadership {
	l := newLeadership(f, f.sys)
	f.sys.building.Store(l)
	l.build()
	f.Begin(l)
	f.sys.published.Store(l)
	return l
}

func (*fakeSessions) Caller(*musterv1.ProcRef) *musterv1.Caller { return nil }
