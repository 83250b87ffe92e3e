package system

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/scheduler"
	"muster/system/share"
)

const (
	// replanInterval is the time between two plans while worlds wait and nothing changes. Time alone
	// lets reservations begin, and worlds become preemptible. A plan that had no effect is repeated no
	// sooner either, so that a fault cannot fill the log.
	replanInterval = time.Second
	// planTimeout is how long a request waits for the scheduler before it does without.
	planTimeout = 2 * time.Second
	// panicPause follows a panic of the scheduler.
	panicPause = 5 * time.Second
)

var errNoPlan = fmt.Errorf("%w: the scheduler has not caught up with the latest changes", ErrNotApplied)

// planner connects the scheduler to the state. Safe for concurrent use.
type planner struct {
	wake chan struct{} // capacity 1

	mu     sync.Mutex
	hosts  map[uint32]struct{}
	worlds map[uint64]struct{}
	usage  []*musterv1.Usage
	rules  bool
	// noted counts the entries with changes. result is the last plan, and holds for so many of them.
	noted, planned uint64
	result         *scheduler.Result
	published      changes
}

func newPlanner() *planner {
	return &planner{
		wake: make(chan struct{}, 1), hosts: map[uint32]struct{}{}, worlds: map[uint64]struct{}{}, noted: 1, result: &scheduler.Result{},
	}
}

// note stores what an entry has changed. It does not block.
func (p *planner) note(c fsm.PoolChanges) {
	if len(c.Hosts)+len(c.Worlds)+len(c.Usage) == 0 && !c.Rules {
		return
	}
	p.mu.Lock()
	for _, number := range c.Hosts {
		p.hosts[number] = struct{}{}
	}
	for _, generation := range c.Worlds {
		p.worlds[generation] = struct{}{}
	}
	p.usage, p.rules = append(p.usage, c.Usage...), p.rules || c.Rules
	p.noted++
	p.mu.Unlock()
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// take returns and forgets the changes.
func (p *planner) take() (c fsm.PoolChanges, noted uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c = fsm.PoolChanges{Hosts: slices.Collect(maps.Keys(p.hosts)), Worlds: slices.Collect(maps.Keys(p.worlds)), Usage: p.usage, Rules: p.rules}
	p.hosts, p.worlds, p.usage, p.rules = map[uint32]struct{}{}, map[uint64]struct{}{}, nil, false
	return c, p.noted
}

func (p *planner) publish(r *scheduler.Result, noted uint64) {
	p.mu.Lock()
	if p.result = r; !r.Cut {
		p.planned = noted
	}
	p.mu.Unlock()
	p.published.notify()
}

// changeCount returns the number of entries that have changed the pool.
func (p *planner) changeCount() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.noted
}

func (p *planner) latest() *scheduler.Result {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.result
}

// currentPlan returns a whole plan that has seen all changes so far. If that takes too long, it
// returns the latest one with an error.
func (l *leadership) currentPlan(ctx context.Context) (*scheduler.Result, error) {
	l.planner.mu.Lock()
	wanted, planned := l.planner.noted, l.planner.planned
	l.planner.mu.Unlock()
	if planned >= wanted {
		return l.awaitPlan(ctx, wanted)
	}
	sit := share.Stand(ctx)
	plan, err := l.awaitPlan(ctx, wanted)
	return plan, cmp.Or(sit(), err)
}

// awaitPlan is currentPlan for a number of noted changes.
func (l *leadership) awaitPlan(ctx context.Context, wanted uint64) (*scheduler.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	p := l.planner
	for {
		next := p.published.next()
		p.mu.Lock()
		r, isCurrent := p.result, p.planned >= wanted
		p.mu.Unlock()
		if isCurrent && l.term.Context().Err() == nil { // a restore ends the term, and notes no changes
			return r, nil
		}
		select {
		case <-next:
		case <-ctx.Done():
			return r, errNoPlan
		case <-l.term.Context().Done():
			return r, ErrNotLeading
		}
	}
}

// schedule runs the scheduler until the term ends. After a panic it starts again from the state.
// Otherwise the same pool would end one leader after the other, and running worlds need those.
func (l *leadership) schedule(ctx context.Context) {
	for {
		func() {
			defer func() {
				if r := recover(); r != nil {
					l.log.Error("panic in the scheduler, so worlds get no hosts; please report it",
						"panic", r, "stack", string(debug.Stack()))
				}
			}()
			l.planChanges(ctx)
		}()
		if !clock.Sleep(ctx, panicPause) {
			return
		}
	}
}

// planChanges plans after each change of the pool. It waits until the decisions of one plan are
// applied before it makes the next. So no plan must allow for others, and changes that arrive
// meanwhile share a plan and an entry.
func (l *leadership) planChanges(ctx context.Context) {
	pool := scheduler.NewPool()
	var result *scheduler.Result
	for isDue := true; ; {
		noted, restoring := l.readPool(pool, result == nil)
		if pool.TakeChanged() || isDue {
			began := time.Now()
			result = scheduler.Replan(pool, l.clock.NowNs(), result)
			l.counts.plans.Add(1)
			l.counts.planNs.Add(int64(time.Since(began)))
		}
		l.planner.publish(result, noted)
		// Its own decisions wake the planner, and so do the changes that have overtaken them.
		if isDue = len(result.Commands) > 0; isDue && !restoring {
			l.decideInSteps(ctx, result.Commands)
		}
		var later <-chan time.Time
		if isDue || len(result.Queue) > 0 {
			later = time.After(replanInterval - time.Duration(l.clock.NowNs()-result.NowNs))
		}
		select {
		case <-ctx.Done():
			return
		case <-l.planner.wake:
		case <-later:
			isDue = true
		}
	}
}

// readPool brings the scheduler's copy up to date, page by page. It returns how many changes had
// been noted.
func (l *leadership) readPool(pool *scheduler.Pool, whole bool) (noted uint64, restoring bool) {
	var changed fsm.PoolChanges
	more := false
	l.state.Read(func(s *fsm.State) {
		if changed, noted = l.planner.take(); whole {
			changed = scheduler.Everything(s)
		}
		pool.Number, restoring, more = s.Number(), s.Restoring(), pool.Update(s, &changed)
	})
	for more {
		l.state.Read(func(s *fsm.State) { more = pool.Update(s, &changed) })
	}
	pool.AddUsage(changed.Usage, l.wallMs())
	return noted, restoring
}

// decideInSteps is decide with a pause after each window of ranks. One entry that placed dozens
// of large worlds would hold up all reports and requests.
func (l *leadership) decideInSteps(ctx context.Context, commands []*musterv1.Command) {
	from, ranks := 0, 0
	for i, c := range commands {
		if firstRanks := c.GetPlace().GetFirstRanks(); len(firstRanks) > 0 {
			ranks += int(slices.Max(firstRanks) - slices.Min(firstRanks)) // about
		}
		if ranks >= orderWindow {
			l.decide(ctx, commands[from:i+1])
			awaitSlack(ctx) // after the term, decide returns at once
			from, ranks = i+1, 0
		}
	}
	l.decide(ctx, commands[from:])
}

// decide proposes the commands of a plan, and waits for them. The state refuses those that changes
// have overtaken.
func (l *leadership) decide(ctx context.Context, commands []*musterv1.Command) {
	waits := make([]func() (*musterv1.Outcome, error), len(commands))
	for i, c := range commands {
		waits[i] = l.term.Submit(ctx, c)
	}
	for i, wait := range waits {
		switch out, err := wait(); {
		case err != nil:
			l.log.Debug("a plan was not applied", "error", err)
		case out.GetRefusal() != nil:
			l.counts.refusedPlans.Add(1)
			l.log.Debug("a plan was refused", "reason", out.GetRefusal().GetMessage())
		case commands[i].GetPlace() != nil:
			l.counts.placed.Add(1)
		case commands[i].GetPlaceGang() != nil:
			l.counts.placed.Add(uint64(len(commands[i].GetPlaceGang().Places)))
		default:
			l.counts.preempted.Add(uint64(len(commands[i].GetPreempt().GetVictims())))
		}
	}
}
