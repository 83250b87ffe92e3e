package images

import (
	"context"
	"sync"
	"time"
)

// flights runs work once for all callers that ask for it at the same time. Unlike with package
// singleflight, the work is cancelled when its last caller has left. The zero value is ready.
type flights struct {
	// linger is how long a caller still counts after its context has ended.
	linger time.Duration

	mu    sync.Mutex
	byKey map[string]*flight
}

type flight struct {
	callers int // guarded by flights.mu; at 0 the work is cancelled
	cancel  context.CancelFunc
	done    chan struct{} // closed when err is set
	err     error
}

// do starts work, or joins the work in flight under key, and returns its result. It returns when
// ctx ends, even if the work hangs.
func (all *flights) do(ctx context.Context, key string, work func(context.Context) error) error {
	f := all.join(key, work)
	select {
	case <-f.done:
		return f.err
	case <-ctx.Done():
		time.AfterFunc(all.linger, func() { all.leave(f) })
		return ctx.Err()
	}
}

// join adds a caller to the flight with a key. It starts one if there is none, or if all callers of
// the last one have left.
func (all *flights) join(key string, work func(context.Context) error) *flight {
	all.mu.Lock()
	defer all.mu.Unlock()
	earlier := all.byKey[key]
	if earlier != nil && earlier.callers > 0 {
		earlier.callers++
		return earlier
	}
	ctx, cancel := context.WithCancel(context.Background())
	f := &flight{callers: 1, cancel: cancel, done: make(chan struct{})}
	if all.byKey == nil {
		all.byKey = map[string]*flight{}
	}
	all.byKey[key] = f
	go func() {
		defer close(f.done)
		defer cancel()
		if earlier != nil {
			<-earlier.done // it was cancelled, and still cleans up
		}
		f.err = work(ctx)
		all.mu.Lock()
		defer all.mu.Unlock()
		if all.byKey[key] == f {
			delete(all.byKey, key)
		}
	}()
	return f
}

func (all *flights) leave(f *flight) {
	all.mu.Lock()
	defer all.mu.Unlock()
	f.callers--
	if f.callers == 0 {
		f.cancel()
	}
}

func (all *flights) cancelAll() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, f := range all.byKey {
		f.cancel()
	}
}
