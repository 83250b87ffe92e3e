package execs

import (
	"context"
	"crypto/rand"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	musterv1 "muster/proto/muster/v1"
)

const (
	// firstCallTimeout is how long a new command waits for the call of its host.
	firstCallTimeout = 10 * time.Second
	// pulse is the time between the messages by which a caller knows that the leader does not hang.
	pulse = time.Second
)

// ResumableConfig describes a Resumable. All fields but Lease and Stays are required.
type ResumableConfig struct {
	Config
	Links      *Links
	Owner      *musterv1.Caller
	Generation uint64
	// Host returns a host that is alive and can resume, or nil.
	Host func(name string) *musterv1.ProcRef
	// End ends the context of Run.
	End context.CancelCauseFunc
	// Lease is that of the caller, if it has one. Its commands then wait for a silent host as long as
	// Stays reports that their rank has its place there.
	Lease []byte
	Stays func(rank uint32, host string) bool
}

// Resumable is a Call whose commands outlive it. Safe for concurrent use.
type Resumable struct {
	cfg      ResumableConfig
	accepted atomic.Bool // the caller has its first message

	mu   sync.Mutex
	open map[uint32]*visit // by rank; nil after Leave
}

// visit is the time that a call spends with one command.
type visit struct {
	side
	execClaim *musterv1.ExecClaim
	changed   chan struct{}
	consumed  chan struct{} // the caller has the exit

	// These belong to the goroutine of run.
	machine string
	begun   bool // the caller may have the key
}

// NewResumable takes the commands of ExecStart.resume from their former call, until Leave.
func NewResumable(cfg ResumableConfig) *Resumable {
	cfg.Send = inTurn(cfg.Send)
	r := &Resumable{cfg: cfg, open: map[uint32]*visit{}}
	for _, ticket := range cfg.Start.GetResume().GetOpen() {
		if len(ticket.GetKey()) > 0 {
			r.visit(ticket)
		}
	}
	return r
}

// visit returns nil after Leave.
func (r *Resumable) visit(ticket *musterv1.ExecTicket) *visit {
	r.mu.Lock()
	defer r.mu.Unlock()
	rank := ticket.GetRank()
	if r.open == nil || r.open[rank] != nil {
		return r.open[rank]
	}
	v := &visit{changed: make(chan struct{}, 1), consumed: make(chan struct{}, 1), machine: ticket.GetHost()}
	v.execClaim = &musterv1.ExecClaim{
		Key: ticket.GetKey(), Owner: r.cfg.Owner, World: r.cfg.Start.GetWorld(), Generation: r.cfg.Generation, Rank: rank,
		Lease: r.cfg.Lease,
	}
	if v.begun = len(ticket.GetKey()) > 0; !v.begun {
		v.execClaim.Key = make([]byte, 16)
		_, _ = rand.Read(v.execClaim.Key) // never fails
	}
	v.drop, v.meet = r.cfg.End, func() { poke(v.changed) }
	v.send = func(s *musterv1.ExecSegment) error {
		if !r.accepted.Load() {
			return nil // the host sends it again
		}
		s.Rank = rank // a host speaks only for its own command
		return r.cfg.Send(&musterv1.ExecResponse{Body: &musterv1.ExecResponse_Segment{Segment: s}})
	}
	r.open[rank] = v
	r.cfg.Links.join(r.cfg.Owner, v.execClaim.Key, &v.side)
	return v
}

func poke(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (r *Resumable) find(rank uint32) *visit {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.open[rank]
}

// Leave lets go of all commands.
func (r *Resumable) Leave(how Parting) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, v := range r.open {
		r.cfg.Links.leave(&v.side, how)
	}
	r.open = nil
}

// Receive takes the credit for an exit, without blocking.
func (r *Resumable) Receive(q *musterv1.ExecRequest) {
	if q.GetInput() != nil {
		r.cfg.End(ErrCredit)
	} else if v := r.find(q.GetCreditForRank()); v != nil {
		poke(v.consumed)
	}
}

// Pass sends a segment to its host. An error ends the call.
func (r *Resumable) Pass(s *musterv1.ExecSegment) error {
	v := r.find(s.GetRank())
	if v == nil {
		return nil
	}
	_, host := r.cfg.Links.sides(v.link)
	return r.cfg.Links.flow.pass(s, &v.side, host)
}

// Run accepts the call, continues its open commands, and runs one beside each of the ranks. If
// refusal is not empty, it starts none. It returns ErrOver when the caller has consumed all exits.
// It does not wait for sends to a dead caller, which end only with the call.
func (r *Resumable) Run(ctx context.Context, ranks iter.Seq[uint32], parallel int, refusal string) error {
	r.send(&musterv1.ExecResponse{Generation: r.cfg.Generation, Body: &musterv1.ExecResponse_Accepted{Accepted: true}})
	if r.cfg.Start.GetResume().GetEnd() {
		return ErrOver
	}
	r.accepted.Store(true)
	go r.runAll(ctx, ranks, parallel, refusal)
	go r.sendPulses(ctx)
	<-ctx.Done()
	return context.Cause(ctx)
}

// runAll runs the commands, at most parallel at a time, and then ends the call with ErrOver. The
// caller receives new tickets in order, since each is sent before the next command begins.
func (r *Resumable) runAll(ctx context.Context, ranks iter.Seq[uint32], parallel int, refusal string) {
	var group errgroup.Group
	group.SetLimit(parallel)
	for ticket, isNew := range r.tickets(ranks) {
		announced := make(chan struct{})
		group.Go(func() error {
			if isNew {
				r.sendTicket(ticket)
			}
			close(announced)
			r.run(ctx, ticket, refusal)
			return nil
		})
		<-announced
		if ctx.Err() != nil {
			return
		}
	}
	_ = group.Wait()
	r.cfg.End(ErrOver)
}

// sendPulses sends an empty message after each pulse, until ctx ends.
func (r *Resumable) sendPulses(ctx context.Context) {
	for {
		select {
		case <-time.After(pulse):
			r.send(&musterv1.ExecResponse{})
		case <-ctx.Done():
			return
		}
	}
}

// tickets yields the ticket of each command, and whether it is new to the caller. The open commands
// that have begun come first, then the other open ones, and then a new one for each of the ranks.
func (r *Resumable) tickets(ranks iter.Seq[uint32]) iter.Seq2[*musterv1.ExecTicket, bool] {
	return func(yield func(*musterv1.ExecTicket, bool) bool) {
		open := r.cfg.Start.GetResume().GetOpen()
		for _, ticket := range open {
			if len(ticket.GetKey()) > 0 && !yield(ticket, false) {
				return
			}
		}
		for _, ticket := range open {
			if len(ticket.GetKey()) == 0 && !yield(ticket, false) {
				return
			}
		}
		// A new ticket waits for the next rank, so that the last one can be marked.
		var ticket *musterv1.ExecTicket
		for rank := range ranks {
			if ticket != nil && !yield(ticket, true) {
				return
			}
			ticket = &musterv1.ExecTicket{Rank: rank}
		}
		if ticket != nil {
			ticket.Last = true
			yield(ticket, true)
		}
	}
}

func (r *Resumable) send(m *musterv1.ExecResponse) {
	if err := r.cfg.Send(m); err != nil {
		r.cfg.End(err)
	}
}

func (r *Resumable) sendTicket(t *musterv1.ExecTicket) {
	r.send(&musterv1.ExecResponse{Body: &musterv1.ExecResponse_Ticket{Ticket: t}})
}

// run returns when the caller has consumed the exit of a command, or has gone.
func (r *Resumable) run(ctx context.Context, ticket *musterv1.ExecTicket, refusal string) {
	v := r.visit(ticket)
	if v == nil {
		return
	}
	lost := aborted("%s", refusal)
	if v.begun || refusal == "" {
		lost = r.follow(ctx, v)
	}
	if ctx.Err() != nil && v.begun {
		return // Leave decides
	}
	r.cfg.Links.leave(&v.side, Done)
	if lost != nil && ctx.Err() == nil {
		output := &musterv1.ExecOutput{Body: &musterv1.ExecOutput_Exit{Exit: lost}}
		r.send(&musterv1.ExecResponse{Rank: ticket.GetRank(), Body: &musterv1.ExecResponse_Output{Output: output}})
		select {
		case <-v.consumed:
		case <-ctx.Done():
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, ticket.GetRank())
}

// follow connects the caller with each call of the host. It returns an exit if the command is lost.
func (r *Resumable) follow(ctx context.Context, v *visit) (lost *musterv1.ExecExit) {
	if !v.begun {
		target := r.cfg.Target(v.execClaim.Rank)
		if target.Problem != "" {
			return aborted("%s", target.Problem)
		}
		spawn := r.cfg.spawn(target)
		spawn.Claim, v.machine = v.execClaim, target.Machine
		lost = r.awaitHost(ctx, v, &musterv1.ExecOrder{Body: &musterv1.ExecOrder_Spawn{Spawn: spawn}}, firstCallTimeout)
		v.begun = lost == nil && ctx.Err() == nil
	}
	for met := (*side)(nil); lost == nil && ctx.Err() == nil && len(v.consumed) == 0; {
		switch _, host := r.cfg.Links.sides(v.link); host {
		case nil:
			find := &musterv1.ExecOrder{Body: &musterv1.ExecOrder_Find{Find: v.execClaim}}
			lost = r.awaitHost(ctx, v, find, linkTimeout)
		case met:
			select {
			case <-v.changed:
			case <-ctx.Done():
			case <-v.consumed:
				return nil
			}
		default:
			r.sendTicket(&musterv1.ExecTicket{Rank: v.execClaim.Rank, Key: v.execClaim.Key, Host: v.machine})
			met = host
			host.meet()
		}
	}
	return lost
}

// awaitHost gives an order to each session of the host until that calls or refuses.
func (r *Resumable) awaitHost(ctx context.Context, v *visit, order *musterv1.ExecOrder, limit time.Duration) (lost *musterv1.ExecExit) {
	var asked *Session
	var refusals <-chan *musterv1.ExecReport
	mayReturn := func() bool { return v.begun && len(r.cfg.Lease) > 0 && r.cfg.Stays(v.execClaim.Rank, v.machine) }
	for began := time.Now(); time.Since(began) < limit || mayReturn(); {
		if _, host := r.cfg.Links.sides(v.link); host != nil || ctx.Err() != nil || len(v.consumed) > 0 {
			return nil
		}
		var session *Session
		if host := r.cfg.Host(v.machine); host != nil {
			session = r.cfg.Session(host)
		} else if !mayReturn() {
			return aborted("its host %s is lost, has left, or now runs an older release", v.machine)
		}
		if session != nil && session != asked {
			id, reports := session.open()
			if session.queue(&musterv1.ExecOrder{Id: id, Body: order.Body}) {
				defer session.close(id)
				asked, refusals = session, reports.messages
			} else {
				session.close(id)
			}
		}
		select {
		case report := <-refusals:
			return aborted("%s", report.GetOutput().GetExit().GetFailure())
		case <-v.changed:
		case <-ctx.Done():
		case <-time.After(min(returnPoll+time.Since(began)/4, pulse)):
		}
	}
	return aborted("its host %s has no connection to the leader", v.machine)
}
