// Package share divides the memory and the queues of a node among its callers.
package share

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"muster/fsm"
)

// Table counts what teams hold of a resource, and applies fsm.WithinShare. The zero value is empty.
// Safe for concurrent use.
type Table struct {
	mu    sync.Mutex
	held  map[string]int
	total int
}

// Take adds n to what a caller's team holds. It returns false, and adds nothing, if that would
// exceed its share of the capacity. Callers that do not share are not counted.
func (t *Table) Take(r fsm.Rights, n, capacity int) bool {
	if !r.Shares {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !fsm.WithinShare(t.held[r.Team]+n, t.total+n, capacity) {
		return false
	}
	if t.held == nil {
		t.held = map[string]int{}
	}
	t.held[r.Team] += n
	t.total += n
	return true
}

// Release undoes a Take with the same rights.
func (t *Table) Release(r fsm.Rights, n int) {
	if !r.Shares || n == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.total -= n
	if t.held[r.Team] -= n; t.held[r.Team] == 0 {
		delete(t.held, r.Team)
	}
}

// Quota is a Table with a second level: a team's share is divided among its accounts in the same
// way. So one account gets a quarter of the capacity at most, or half if there are no teams. It
// counts all callers. The zero value is empty. Safe for concurrent use.
type Quota struct {
	mu       sync.Mutex
	teams    map[string]int
	accounts map[string]int
	total    int
}

// Take adds n to what an Account holds. It returns false, and adds nothing, beyond its share.
func (q *Quota) Take(r fsm.Rights, account string, n, capacity int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	ofTeam := q.teams[r.Team]
	teamCapacity := capacity - (q.total - ofTeam)
	if r.Shares {
		teamCapacity /= 2
	}
	if !fsm.WithinShare(q.accounts[account]+n, ofTeam+n, teamCapacity) {
		return false
	}
	q.add(r.Team, account, n)
	return true
}

// Release undoes a Take with the same arguments.
func (q *Quota) Release(r fsm.Rights, account string, n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.add(r.Team, account, -n)
}

func (q *Quota) add(team, account string, n int) {
	if q.teams == nil {
		q.teams, q.accounts = map[string]int{}, map[string]int{}
	}
	q.total += n
	q.teams[team] += n
	q.accounts[account] += n
	if q.teams[team] == 0 {
		delete(q.teams, team)
	}
	if q.accounts[account] == 0 {
		delete(q.accounts, account)
	}
}

// Lanes has a semaphore for each name that is in use, so that a caller only waits for its own kind.
// The zero value is ready for use. Safe for concurrent use.
type Lanes struct {
	mu    sync.Mutex
	lanes map[string]*lane
}

type lane struct {
	*semaphore.Weighted
	users int
}

// Enter waits until n of the width of a lane are free. The error is that of ctx.
func (l *Lanes) Enter(ctx context.Context, name string, n, width int) (leave func(), err error) {
	own, weight := l.use(name, width, +1), int64(min(n, width))
	if err := own.Acquire(ctx, weight); err != nil {
		l.use(name, width, -1)
		return nil, err
	}
	return func() {
		own.Release(weight)
		l.use(name, width, -1)
	}, nil
}

func (l *Lanes) use(name string, width, by int) *lane {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lanes == nil {
		l.lanes = map[string]*lane{}
	}
	own := l.lanes[name]
	if own == nil {
		own = &lane{Weighted: semaphore.NewWeighted(int64(width))}
		l.lanes[name] = own
	}
	if own.users += by; own.users == 0 {
		delete(l.lanes, name)
	}
	return own
}
