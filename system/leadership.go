package system

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/deliver"
	"muster/system/health"
	"muster/system/internal/leases"
	"muster/system/pmi"
	"muster/system/route"
	"muster/system/share"
	"muster/system/webhook"
)

const (
	// watchInterval is the time between two checks while a deadline is near. Otherwise it is
	// clock.Interval.
	watchInterval = 10 * time.Millisecond

	// lateHostHold is how long the clock stands still for each host that reports late. The leader
	// cannot see the reports that wait in sockets, handshakes and queues. But while late ones keep
	// arriving, the remaining silent hosts most likely wait there, too. A host is late at most
	// once in half a lease of cluster time, and a dead one never, so the clock always goes on.
	lateHostHold = 10 * time.Millisecond

	// maxObserved and maxObservedBytes bound one observation, so that it fits in an entry.
	maxObserved      = 100
	maxObservedBytes = 30 << 10
)

// leadership is everything that belongs to one leadership term of this node.
type leadership struct {
	term     Term
	state    State
	sessions Sessions
	counts   *counts
	keys     Keys
	reword   func(*fsm.Notice) // see System.RewordPosts
	log      hclog.Logger
	now      func() time.Time
	wallMs   func() int64
	former   formerHosts
	epoch    uint64
	number   uint64 // of the state when the term began
	failed   uint32 // consecutive terms without an effect, including this one
	refusal  error  // if set, the term refuses changes, and the fields below are not set

	planner   *planner
	clock     *clock.Clock
	timers    *health.Index
	orders    *deliver.Queue
	pacer     *pacer
	routes    *route.Table
	pmi       *pmi.Table
	collector *collector
	notifier  *webhook.Notifier
	absent    *absentees
	clones    clonedHosts
	renewal   leaseRenewal
	leases    *leases.Table
	returns   returns
	signals   signals
	stalls    stalls
	waiting   share.Quota // bytes of requests that wait for their lane
	requests  proposalLanes
	answers   proposalLanes // and hellos
	brake     brakeWatch    // belongs to watch
	rollCall  rollCall      // belongs to watch
	lateHosts atomic.Int64  // since the last check of the deadlines

	forecaster forecaster

	gpuSurvey  atomic.Pointer[fsm.GPUSurvey] // the last complete one
	queueIndex atomic.Pointer[queueIndex]

	mu           sync.Mutex
	observations []observation
	lastSeal     time.Time
	lastWork     time.Time // of the last entry with a request or an observation, or of the start of the term
	tickDue      bool
}

// newLeadership returns an empty leadership. It already receives the effects of applied entries,
// so that none is missed while build reads the state. Adding a deadline twice does no harm.
func newLeadership(t Term, s *System) *leadership {
	l := &leadership{
		term: t, state: s.state, sessions: s.sessions, counts: &s.counts, now: s.now, timers: health.NewIndex(), orders: deliver.NewQueue(),
		absent: newAbsentees(), keys: s.keys, lastSeal: s.now(), planner: newPlanner(), log: s.log, wallMs: s.wallMs,
	}
	l.lastWork = l.lastSeal
	l.renewal.applies = s.leftOldRules
	l.pacer = newPacer()
	l.forecaster.wanted = make(chan struct{}, 1)
	l.leases = leases.NewTable()
	l.stalls = stalls{ask: s.participants, news: make(chan struct{}, 1)}
	l.collector = newCollector(s.state, t.Poke)
	l.routes = route.NewTable(l.locate, s.sessions.SendAddress)
	l.pmi = pmi.NewTable(pmiState{l})
	l.reword = s.reword
	l.notifier = webhook.New(webhook.Source{Next: l.nextNotice, Confirm: l.confirmNotice}, s.poster, &s.counts.notified, s.log.Named("notify"))
	return l
}

// build reads what the term needs from the state.
func (l *leadership) build() {
	var startNs int64
	l.state.Read(func(s *fsm.State) {
		l.epoch, l.number, startNs = s.Epoch(), s.Number(), s.ClockNs()
		l.failed = s.BareTermStarts()
		l.pacer.inherit(s)
		l.returns.begin(s, l.now())
		l.collector.maxDelay = time.Duration(s.ShortestLeaseNs() / delayShare)
	})
	l.rollCall = rollCall{sinceNs: startNs}
	l.renewal.sinceNs = startNs
	l.clock = clock.New(startNs, l.now, l.term.OldestInFlight)
	for from, more := fsm.Slot(0), true; more; from += health.MaxRound {
		l.state.Read(func(s *fsm.State) { more = l.addTimers(s, from) })
	}
	for world, more := "", true; more; more = world != "" {
		l.state.Read(func(s *fsm.State) {
			var due []uint64
			due, world = s.Unnotified(world)
			l.notifier.Add(due...)
		})
	}
}

// addTimers adds the timers of health.MaxRound slots, and with the first ones all timers without
// a slot.
func (l *leadership) addTimers(s *fsm.State, from fsm.Slot) (more bool) {
	to := min(from+health.MaxRound, s.Slots())
	for slot := from; slot < to; slot++ {
		if t, ok := s.MemberTimer(slot); ok {
			l.timers.Add(t)
		}
		if t, ok := s.DeliveryTimer(slot); ok {
			l.timers.Add(t)
		}
	}
	if from == 0 {
		for t := range s.OtherTimers() {
			l.timers.Add(t)
			l.stalls.note(t)
		}
	}
	return to < s.Slots()
}

// run runs the leader's loops until the term ends.
func (l *leadership) run() {
	g, ctx := errgroup.WithContext(l.term.Context())
	g.Go(func() error { l.clock.Run(ctx); return nil })
	g.Go(func() error { l.watch(ctx); return nil })
	g.Go(func() error { l.orders.Run(ctx, l.sendOrders); return nil })
	g.Go(func() error { l.releaseOrders(ctx); return nil })
	g.Go(func() error { l.routes.Run(ctx); return nil })
	g.Go(func() error { l.notifier.Run(ctx); return nil })
	g.Go(func() error { l.pmi.Run(ctx); return nil })
	g.Go(func() error { l.schedule(ctx); return nil })
	g.Go(func() error { l.forecastOnDemand(ctx); return nil })
	g.Go(func() error { l.followGPUs(ctx); return nil })
	g.Go(func() error { l.followStalls(ctx); return nil })
	g.Go(func() error { l.announceHangs(ctx); return nil })
	g.Go(func() error { l.followSlowRanks(ctx); return nil })
	g.Go(func() error { l.followLeases(ctx); return nil })
	_ = g.Wait()
}

// watch checks deadlines periodically and proposes what follows from them.
func (l *leadership) watch(ctx context.Context) {
	detached := &detachedWatch{}
	for {
		idle := clock.UntilNext(clock.Interval)
		select {
		case <-ctx.Done():
			return
		case <-time.After(idle):
		case <-l.timers.Before(l.clock.NowNs() + int64(idle)):
			if !clock.Sleep(ctx, clock.UntilNext(watchInterval)) {
				return
			}
		}
		for l.observe() == health.MaxRound && ctx.Err() == nil {
		}
		l.brake.check(l, l.clock.NowNs())
		if expired := detached.check(l); len(expired) > 0 {
			l.propose(commandsOf(nil, &musterv1.Due{Detached: expired}, nil))
		}
		l.tick()
	}
}

// observe checks at most health.MaxRound timers, proposes what has expired, and returns how many
// it checked.
func (l *leadership) observe() int {
	l.clock.Hold(time.Duration(l.lateHosts.Swap(0)) * lateHostHold)
	if l.returns.awaited(l.now()) {
		l.clock.Hold(clock.MaxHold)
	}
	now := l.clock.NowNs()
	due := l.timers.Due(now)
	if len(due) == 0 {
		return 0
	}
	var expired []fsm.Timer
	restoring := false
	l.state.Read(func(s *fsm.State) {
		var again []fsm.Timer
		expired, again = health.Check(now, due, s)
		l.timers.Add(again...)
		expired = l.renewal.withoutRenewed(s, expired, now)
		restoring = s.Restoring()
	})
	if restoring {
		return len(due)
	}
	isSuspended := slices.ContainsFunc(expired, heldByBrake) && l.brake.suspendsExpiries(l, now)
	var commands []*musterv1.Command
	l.state.Read(func(s *fsm.State) {
		// Reports may have been applied since the first read.
		expired = slices.DeleteFunc(expired, func(t fsm.Timer) bool {
			at, ok := s.Deadline(t)
			return !ok || at >= now || l.pacer.excuses(t, at, now)
		})
		if isSuspended {
			expired = l.brake.remove(l, s, expired)
		}
		commands = observations(s, expired)
	})
	l.propose(commands)
	return len(due)
}

// observations returns the commands for expired timers. Expired leases are split only if they
// exceed maxObservedBytes, because each command becomes an event of its own.
func observations(s *fsm.State, expired []fsm.Timer) (out []*musterv1.Command) {
	var leases, others []fsm.Timer
	for _, t := range expired {
		if t.Kind == fsm.TimerMember {
			leases = append(leases, t)
		} else {
			others = append(others, t)
		}
	}
	expire, _, _ := s.Observe(leases)
	for from, size, i := 0, 0, 0; i < len(expire.Procs); i++ {
		size += proto.Size(expire.Procs[i]) + 4
		if i+1 == len(expire.Procs) || size > maxObservedBytes {
			out = append(out, commandsOf(&musterv1.Expire{Procs: expire.Procs[from : i+1]}, nil, nil)...)
			from, size = i+1, 0
		}
	}
	for chunk := range slices.Chunk(others, maxObserved) {
		out = append(out, commandsOf(s.Observe(chunk))...)
	}
	return out
}

// commandsOf returns a command for each argument that is not empty.
func commandsOf(expire *musterv1.Expire, due *musterv1.Due, overdue *musterv1.Undeliverable) []*musterv1.Command {
	var out []*musterv1.Command
	if len(expire.GetProcs()) > 0 {
		out = append(out, &musterv1.Command{Body: &musterv1.Command_Expire{Expire: expire}})
	}
	if proto.Size(due) > 0 {
		out = append(out, &musterv1.Command{Body: &musterv1.Command_Due{Due: due}})
	}
	if len(overdue.GetOrders()) > 0 {
		out = append(out, &musterv1.Command{Body: &musterv1.Command_Undeliverable{Undeliverable: overdue}})
	}
	return out
}

// propose queues observations. Seal writes them after every report that was received before.
func (l *leadership) propose(commands []*musterv1.Command) {
	if len(commands) == 0 {
		return
	}
	after := l.collector.lastTicket()
	l.mu.Lock()
	for _, c := range commands {
		l.observations = append(l.observations, observation{c, proto.Size(c) + 8, after})
	}
	l.mu.Unlock()
	l.term.Poke()
}

// recordBuilt writes a Tick if earlier terms failed, which resets the state's count of failed
// terms.
func (l *leadership) recordBuilt() {
	if l.failed < 2 {
		return
	}
	l.mu.Lock()
	l.tickDue = true
	l.mu.Unlock()
	l.term.Poke()
}

// sendOrders sends a member all orders that it has not confirmed, and a host its notices.
func (l *leadership) sendOrders(p *musterv1.ProcRef) {
	var orders []*musterv1.Order
	var notices *musterv1.Notices
	secured := false
	nowNs := l.clock.NowNs()
	isAttached := l.sessions.Attached(p)
	l.state.Read(func(s *fsm.State) {
		if p.Role != musterv1.Role_ROLE_HOST || l.pacer.admit(s, p, isAttached, nowNs) {
			orders = s.Orders(p)
		}
		notices, secured = s.NoticesWithHangs(p), s.Security().GetSecured()
	})
	for _, o := range orders {
		l.complete(o.GetSpawn(), o.Id, secured)
	}
	for _, o := range notices.GetPrefetch() {
		l.complete(o, 0, secured)
		o.Pass = "" // the host runs no rank of that world
	}
	l.sessions.SendOrders(p, orders)
	if notices != nil {
		l.sessions.SendNotices(notices)
	}
}

// nextNotice reads what to post of a world, or with generation 0 of the cluster.
func (l *leadership) nextNotice(generation uint64) (next *fsm.Notice) {
	l.state.Read(func(s *fsm.State) { next = s.NextNotice(generation) })
	if next != nil && l.reword != nil {
		l.reword(next)
	}
	return next
}

// confirmNotice records what a receiver of events has accepted.
func (l *leadership) confirmNotice(ctx context.Context, n *musterv1.Notified) error {
	out, err := l.term.Propose(ctx, &musterv1.Command{Body: &musterv1.Command_Notified{Notified: n}})
	if refusal := out.GetRefusal(); err == nil && refusal != nil {
		err = errors.New(refusal.GetMessage())
	}
	return err
}

// locate reads the address of a worker for a member. Those of other teams seem vacant.
func (l *leadership) locate(member, p *musterv1.ProcRef) *musterv1.Located {
	at, caller := &musterv1.Located{Proc: p}, l.sessions.Caller(member)
	l.state.Read(func(s *fsm.State) {
		if reaches(s, caller, p) {
			at = s.Locate(p)
		}
	})
	return at
}

// applied receives the effects of an entry. It is called with the state's lock held and does not
// block.
func (l *leadership) applied(e fsm.Effects) {
	l.timers.Add(e.Timers...)
	l.stalls.note(e.Timers...)
	l.orders.Add(e.Orders...)
	l.orders.Add(e.Notices...)
	l.planner.note(e.Pool)
	l.counts.expired.Add(uint64(e.Expired))
	l.lateHosts.Add(int64(e.LateHosts))
	l.routes.Moved(e.Moved, e.MovedWorlds)
	l.notifier.Add(e.Notify...)
	for _, v := range e.Verdicts {
		l.sessions.SendVerdict(v)
	}
	l.announceEnds(e)
	if e.Pool.Rules {
		go l.sessions.SendSettings() // it reads the state, whose lock is held now
	}
}
