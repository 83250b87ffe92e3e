package server

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// turns bound the long calls of one kind that run at once. When all turns are taken, a new call
// ends the oldest one of the host that has the most, unless its own host would then have more. So
// one host cannot keep out the others, however slow its calls are. Safe for concurrent use.
type turns struct {
	most    int
	limited func() // called for each call that is refused or ended

	mu      sync.Mutex
	running []*turn // the oldest first
}

type turn struct {
	host string
	end  context.CancelCauseFunc
	over chan struct{} // closed by the release
}

// errTurnTaken is the cause of a context that ended for the call of another host.
var errTurnTaken = errors.New("too many concurrent backups or restores from this address; try again later")

// take gives a turn to a call until release. The call must return soon after its new context ends.
// If ok is false, there is no turn.
func (t *turns) take(ctx context.Context) (turnContext context.Context, release func(), ok bool) {
	host := connOf(ctx).remote.Host()
	ctx, end := context.WithCancelCause(ctx)
	own := &turn{host: host, end: end, over: make(chan struct{})}
	ended, ok := t.add(own)
	if !ok || ended != nil {
		t.limited()
	}
	if !ok {
		end(nil)
		return nil, nil, false
	}
	if ended != nil {
		select {
		case <-ended.over:
		case <-ctx.Done():
		}
	}
	return ctx, func() { t.remove(own) }, true
}

// add adds a turn. It returns the one that it has ended for that, if any.
func (t *turns) add(own *turn) (ended *turn, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.running) == t.most {
		count := map[string]int{}
		for _, r := range t.running {
			count[r.host]++
		}
		greedy := own.host
		for _, r := range t.running {
			if count[r.host] > count[greedy] {
				greedy = r.host
			}
		}
		if count[greedy] <= count[own.host]+1 {
			return nil, false
		}
		i := slices.IndexFunc(t.running, func(r *turn) bool { return r.host == greedy })
		ended = t.running[i]
		ended.end(errTurnTaken)
		t.running = slices.Delete(t.running, i, i+1)
	}
	t.running = append(t.running, own)
	return ended, true
}

func (t *turns) remove(own *turn) {
	own.end(nil)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = slices.DeleteFunc(t.running, func(r *turn) bool { return r == own })
	close(own.over)
}
