package execs

import (
	"fmt"
	"sync"

	"muster/fsm"
	"muster/system/share"
)

const (
	// Window is the number of frames of a command that may be in flight in each direction, and
	// MaxFrame the size of their data.
	Window, MaxFrame = 8, 16 << 10
	// DefaultParallel is the number of commands that a call for all ranks runs at a time.
	DefaultParallel = 32
	// MaxOfCaller bounds the commands of one caller, and maxOfLeader those of all.
	MaxOfCaller, maxOfLeader = 128, 1024
)

// Limits counts the commands of a node. The zero value has none. Safe for concurrent use.
type Limits struct {
	teams share.Table

	mu      sync.Mutex
	total   int
	callers map[string]int
}

// Take reserves n commands for a caller until release is called.
func (l *Limits) Take(caller string, r fsm.Rights, n int) (release func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.callers[caller]+n > MaxOfCaller:
		return nil, fmt.Errorf("you are running %d commands, and the limit is %d concurrent commands; "+
			"wait for one to finish", l.callers[caller], MaxOfCaller)
	case l.total+n > maxOfLeader:
		return nil, fmt.Errorf("the cluster is running %d commands, and the limit is %d concurrent commands; "+
			"try again later", l.total, maxOfLeader)
	case !l.teams.Take(r, n, maxOfLeader):
		return nil, fmt.Errorf("team %s has reached its share of the limit of %d concurrent commands; "+
			"wait for one to finish", r.Team, maxOfLeader)
	}
	if l.callers == nil {
		l.callers = map[string]int{}
	}
	l.total, l.callers[caller] = l.total+n, l.callers[caller]+n
	return func() {
		l.teams.Release(r, n)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.total -= n
		if l.callers[caller] -= n; l.callers[caller] == 0 {
			delete(l.callers, caller)
		}
	}, nil
}
