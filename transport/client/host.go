package client

import (
	"context"
	"slices"
	"sync"
	"syscall"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// HostHandler runs the ranks of a host. Its methods except SignalRank are called one after the
// other, in the order of the cluster's orders, on a goroutine of their own: the host goes on
// reporting while one takes its time. An order reaches the handler only while the host's lease is
// valid.
//
// A host gets ranks of a world without a program only if it names that world in the Worlds of
// MemberConfig.Offer.
type HostHandler interface {
	// Accept makes sure that the rank is not forgotten when the host is restarted, see
	// MemberConfig.Resumed. If rank.Order has no MasterPort, it fills in a port of this machine for
	// rank 0, the same for every rank of one world and generation. An error becomes the failure of the
	// rank. If it wraps ErrUnfit, ErrUnwell or ErrNoUser, the cluster gives the ranks to another host.
	Accept(rank *Rank) error
	// Spawn runs the rank's program. Earlier runs of that rank have ended, and so have those with its
	// devices, except for the other ranks of its place. It is called once for each order, and again
	// after rank.Postpone. rank.Started and rank.Exited, or rank.CannotStart, or rank.Exited alone,
	// report the outcome.
	Spawn(rank *Rank)
	// Resume continues a rank that an earlier process of this host accepted. It is called before any
	// other method, once for each resumed order. If the program runs, it calls rank.Started before it
	// returns. It returns false if the program was never started: Spawn is called if the cluster still
	// wants it.
	Resume(rank *Rank) (found bool)
	// Forget is called when the cluster knows how the rank ended. It must return soon.
	Forget(rank *Rank)
	// StopRank asks the program to end, and ends it when timeout has passed. It may be called more
	// than once: the shorter time counts. rank.Exited reports the end.
	StopRank(rank *Rank, timeout time.Duration, reason string)
	// SignalRank sends a signal to the program, which was running a moment ago. It may be called while
	// another method runs, and must return soon.
	SignalRank(rank *Rank, signal syscall.Signal)
	// WorldEnded is called when a world has ended that this host had ranks of, or is reserved for.
	// StopRank was called for those that still run. It is called once for each generation.
	WorldEnded(e *musterv1.WorldEnded)
}

// ScopeHandler is a HostHandler that runs worlds with Exec.Steps.
type ScopeHandler interface {
	// SignalScope is called in place of SignalRank, also for the ranks of other worlds.
	SignalScope(rank *Rank, signal syscall.Signal, scope musterv1.SignalScope)
}

// hosting is what a host membership runs, and what it has still to do. Its loop is the only caller
// of the handler.
type hosting struct {
	handler HostHandler
	member  *Member
	wake    chan struct{} // there are tasks
	output  outputLane
	gpus    gpuLane
	budget  execBudget
	kept    keptCommands

	mu     sync.Mutex
	runs   map[uint64]*Rank        // by spawn order, until the cluster knows that they have exited
	stops  map[uint64]receivedStop // by spawn order
	tasks  []func()
	queued uint64            // the highest order that was queued as a task
	worlds map[string]uint64 // generations of the worlds whose end matters; 0 = any
	told   chan struct{}     // closed and replaced when the cluster has committed an exit
	// round counts the calls of dropOrders. Only a session of the present round has valid orders.
	round        uint64
	spawnsQueued int  // spawn orders among the tasks
	delayed      bool // a timer of pokeOrDelay runs
	unwell       error
	survivors    map[uint64]*musterv1.Survivor // by spawn order
	notices      map[uint64]Notice             // by spawn order; nil until a leader has sent some
	released     map[uint64]bool               // the runs with an image that may start, by spawn order
	prefetches   map[prefetchKey]*prefetch
	absence      absence

	endedExtension uint64 // see HelloMember.ended_extension
}

func newHosting(m *Member, handler HostHandler) *hosting {
	return &hosting{
		handler: handler, member: m, wake: make(chan struct{}, 1), told: make(chan struct{}),
		runs: map[uint64]*Rank{}, stops: map[uint64]receivedStop{}, worlds: map[string]uint64{},
		survivors: map[uint64]*musterv1.Survivor{},
	}
}

// resume takes over the ranks of an earlier process, and returns the highest of their orders.
func (h *hosting) resume(orders []*musterv1.Order) uint64 {
	if len(orders) > 0 {
		h.noteReturn(agentWasAway)
	}
	for _, o := range orders {
		r := &Rank{Number: o.GetId(), Order: o.GetSpawn(), host: h, spawned: true}
		h.mu.Lock()
		h.add(r)
		h.queued = max(h.queued, r.Number)
		h.mu.Unlock()
		if !h.handler.Resume(r) {
			h.mu.Lock()
			r.spawned, r.unconfirmed, r.unchecked = false, true, h.needsCheck(r)
			h.mu.Unlock()
		}
	}
	return h.queued
}

// confirmed starts the unconfirmed runs. The cluster has answered a hello with them, so it still
// wants those that no verdict has ended.
func (h *hosting) confirmed(round uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if round != h.round {
		return
	}
	for _, r := range h.unconfirmed() {
		r.unconfirmed = false
		h.push(func() { h.begin(r) })
	}
}

// unconfirmed returns those runs by spawn order. h.mu must be held.
func (h *hosting) unconfirmed() (runs []*Rank) {
	for _, r := range h.runs {
		if r.unconfirmed {
			runs = append(runs, r)
		}
	}
	slices.SortFunc(runs, compareRuns)
	return runs
}

func (h *hosting) hasUnconfirmed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.unconfirmed()) > 0
}

func (h *hosting) poke() { h.member.poke() }

const (
	// maxStartsDelay limits how long pokeAfterStarts and pokeAfterStops wait.
	maxStartsDelay = 100 * time.Millisecond
	// manyStartsDelay replaces it while more than manyStarts are queued. A world needs all its
	// starts, and a large one has many such hosts. It is less than half the least delivery-timeout.
	manyStarts, manyStartsDelay = 16, 400 * time.Millisecond
)

// pokeAfterStarts is poke for an accepted order, a start or a successful exit. It waits while other
// ranks are starting, so that their reports share log entries. h.mu must be held.
func (h *hosting) pokeAfterStarts() {
	starting := h.spawnsQueued > 0
	for _, r := range h.runs {
		startsSoon := r.waits() && !r.unchecked && !r.awaitsRelease()
		starting = starting || r.isStarting() || startsSoon
	}
	h.pokeOrDelay(starting)
}

// pokeOrDelay pokes now, or after a delay if more news will follow. h.mu must be held.
func (h *hosting) pokeOrDelay(more bool) {
	switch {
	case !more:
		h.poke()
	case !h.delayed:
		h.delayed = true
		delay := maxStartsDelay
		if h.spawnsQueued > manyStarts {
			delay = manyStartsDelay
		}
		time.AfterFunc(delay, func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.delayed = false
			h.poke()
		})
	}
}

// add adds a run. h.mu must be held.
func (h *hosting) add(r *Rank) {
	h.runs[r.Number] = r
	h.worlds[r.Order.GetProc().GetWorld()] = r.Order.GetGeneration()
}

// awaitEndOf lets the next hello ask for the end of a world whose first order is still queued. The
// present session may break, and lose that news. h.mu must be held.
func (h *hosting) awaitEndOf(order *musterv1.SpawnOrder) {
	if _, known := h.worlds[order.GetProc().GetWorld()]; !known {
		h.worlds[order.GetProc().GetWorld()] = order.GetGeneration()
	}
}

// ended ends what is left of a world, and forgets it. A spawn order of that world may still be
// queued, so then the end waits for it.
func (h *hosting) ended(e *musterv1.WorldEnded) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.spawnsQueued == 0 {
		h.forgetWorld(e)
		return
	}
	h.endRunsOf(e)
	h.push(func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.forgetWorld(e)
	})
}

// forgetWorld is called with h.mu held.
func (h *hosting) forgetWorld(e *musterv1.WorldEnded) {
	generation, known := h.worlds[e.GetWorld()]
	if !known || generation != 0 && generation != e.GetGeneration() {
		return
	}
	delete(h.worlds, e.GetWorld())
	h.endRunsOf(e)
	h.push(func() { h.handler.WorldEnded(e) })
}

// endRunsOf is called with h.mu held.
func (h *hosting) endRunsOf(e *musterv1.WorldEnded) {
	for _, r := range h.sorted() {
		if r.Order.GetProc().GetWorld() == e.GetWorld() && r.Order.GetGeneration() == e.GetGeneration() {
			h.endUnordered(r, "its job has ended")
		}
	}
}

// push adds a task. h.mu must be held.
func (h *hosting) push(t func()) {
	h.tasks = append(h.tasks, t)
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

// take queues an order unless it was queued before, and reports whether it has.
func (h *hosting) take(o *musterv1.Order, round uint64) (isNew bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if isNew = round == h.round && o.GetId() > h.queued; isNew {
		h.queued = o.GetId()
		if o.GetSpawn() != nil {
			h.spawnsQueued++
			h.awaitEndOf(o.GetSpawn())
		} else if o.GetStopRank() != nil {
			h.noteStop(o)
		}
		lease, _ := h.member.leaseEnd()
		if r := h.runs[o.GetStopRank().GetSpawnedBy()]; r != nil && r.startBy.IsZero() {
			r.startBy = lease // that of an earlier process, which may have begun the start, ends no later
		}
		h.push(func() { h.execute(o, round, lease) })
	}
	return isNew
}

// NewestOrder returns the highest number of the orders that the host has received. A handler can
// use it to sync its disk once for all ranks that are about to start.
func (r *Rank) NewestOrder() uint64 {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	return r.host.queued
}

// JoinNumber returns the state's number at the host's latest join. No earlier process can have
// received an order with a higher number. It is 0 during HostHandler.Resume.
func (r *Rank) JoinNumber() uint64 { return r.host.member.membership().GetNumber() }

// loop runs one task after another until the member ends.
func (h *hosting) loop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-h.wake:
		}
		h.mu.Lock()
		tasks := h.tasks
		h.tasks = nil
		h.mu.Unlock()
		for _, run := range tasks {
			if ctx.Err() != nil {
				return
			}
			run()
		}
	}
}

// isDue reports whether a queued order is carried out. An order may be queued again in a later
// round while the handler still accepts it.
func (h *hosting) isDue(order *musterv1.Order, round uint64) (due bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if round == h.round && order.GetId() > h.member.highestOrder() {
		_, due = h.checkLease()
	}
	if !due && order.GetSpawn() != nil {
		h.spawnsQueued--
	}
	return due
}

// execute carries out an order. lease is the end of the lease in which it has arrived.
func (h *hosting) execute(order *musterv1.Order, round uint64, lease time.Time) {
	if !h.isDue(order, round) {
		return
	}
	if spawn := order.GetSpawn(); spawn != nil {
		h.accept(order.GetId(), spawn, round, lease)
		return
	}
	var r *Rank
	if stop := order.GetStopRank(); stop != nil {
		h.mu.Lock()
		r = h.runs[stop.GetSpawnedBy()]
		if r != nil {
			r.stopOrder = stop
		}
		h.mu.Unlock()
		if r != nil {
			h.end(r, time.Duration(stop.GetProcTimeoutNs()), stop.GetReason())
		}
	}
	h.member.accept(order.GetId()) // not earlier: nobody would repeat the order to the next agent
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pokeAfterStops(r)
}

// accept takes a spawn order: from then on the rank is held, whatever comes of it.
func (h *hosting) accept(number uint64, order *musterv1.SpawnOrder, round uint64, lease time.Time) {
	r := &Rank{Number: number, Order: order, host: h, orderLease: lease}
	err := h.handler.Accept(r)
	h.mu.Lock()
	h.add(r)
	h.spawnsQueued--
	h.member.accept(number)
	if r.unchecked = err == nil && h.needsCheck(r); err != nil {
		r.refused = h.refusal(r, err)
	}
	r.portDue = r.masterPort() != 0
	// The last hello may have lacked this run. Or a slow disk has held it up, and the cluster has
	// withdrawn the order without a stop.
	if round != h.round || h.member.client.now().After(lease) {
		h.dropOrders()
	}
	h.mu.Unlock()
	if order.GetProc().GetRank() == 0 && order.GetPlaces() != 1 {
		h.poke() // the other hosts wait for its port
	}
	h.begin(r)
}

// begin ends the runs that are in the way of r, and starts it after them. They do not run on
// during a pull, which may be long.
func (h *hosting) begin(r *Rank) {
	if h.checkFirst(r) && !r.hasImage() {
		return
	}
	h.mu.Lock()
	var older []*Rank
	isWantedPull := r.hasImage() && r.waits() && !r.unconfirmed
	if h.mayStart(r) || isWantedPull {
		older = h.before(r)
	}
	h.pokeAfterStarts()
	h.mu.Unlock()
	for _, one := range older {
		h.end(one, time.Duration(one.Order.GetProcTimeoutNs()), startedAgain)
	}
	h.spawn(r)
}

const startedAgain = "the rank, or another one with its GPUs, is started"

// spawn starts a run, or reports that it cannot be started. If an earlier run is in its way, its
// exit calls spawn again: until then no other host may get the rank.
func (h *hosting) spawn(r *Rank) {
	h.mu.Lock()
	h.avoidSurvivors(r)
	ready := len(h.before(r)) == 0 && !h.hasStop(r) && h.mayStart(r)
	if ready && r.refused != nil {
		h.exited(r, r.refused)
		ready = false
	}
	r.spawned = r.spawned || ready
	h.mu.Unlock()
	if ready {
		h.handler.Spawn(r)
	}
}

// end stops a run. A run that has not started never will.
func (h *hosting) end(r *Rank, timeout time.Duration, reason string) {
	h.mu.Lock()
	spawned, exited := r.spawned, r.exit != nil
	r.stopping = r.stopping || spawned
	h.mu.Unlock()
	if exited {
		return
	}
	if spawned {
		h.handler.StopRank(r, timeout, reason)
	} else {
		r.Exited(neverStarted())
	}
}

func neverStarted() *musterv1.Exit {
	return &musterv1.Exit{Signal: 15, Failure: "stopped before it was started", Ordered: true}
}

// signal signals programs, and returns the orders of those that run.
func (h *hosting) signal(o *musterv1.RankSignal) (orders []uint64) {
	for _, number := range o.GetOrders() {
		h.mu.Lock()
		r := h.runs[number]
		runs := r != nil && r.started && r.exit == nil
		h.mu.Unlock()
		if !runs {
			continue
		}
		if scoped, ok := h.handler.(ScopeHandler); ok {
			scoped.SignalScope(r, syscall.Signal(o.GetSignal()), o.GetScope())
		} else {
			h.handler.SignalRank(r, syscall.Signal(o.GetSignal()))
		}
		orders = append(orders, number)
	}
	return orders
}

// verdict handles the cluster's decision that a run must end.
func (h *hosting) verdict(v *musterv1.Verdict) {
	if v.GetReplaced() {
		h.killReplaced(func(r *Rank) bool { return r.Number == v.GetHeldOrder() })
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	reason := "the cluster has recorded this run as ended"
	switch v.GetKind() {
	case musterv1.Verdict_KIND_SUPERSEDED: // the order for the next run of the rank may arrive later
		reason = startedAgain
	case musterv1.Verdict_KIND_UNKNOWN:
		reason = "the cluster does not know this run: it is new, its state was restored, or the job was deleted"
	}
	if r := h.runs[v.GetHeldOrder()]; r != nil {
		h.endWithin(r, time.Duration(v.GetWithinNs()), reason)
	}
}

// endUnordered ends a run that no order stops, within the time that its world gives. One that is
// being stopped keeps its time. h.mu must be held.
func (h *hosting) endUnordered(r *Rank, reason string) {
	r.dismissed = true
	switch {
	case r.exit != nil || r.stopping:
	case !r.spawned:
		h.exited(r, neverStarted())
	default:
		r.stopping = true
		reason = h.withAbsence(reason)
		h.push(func() { h.end(r, time.Duration(r.Order.GetProcTimeoutNs()), reason) })
	}
}
