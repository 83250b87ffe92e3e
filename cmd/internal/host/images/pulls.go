package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/child/puller"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Within a try, the puller repeats each request that fails in passing, until no data has arrived
// for giveUpAfter. The pauses that it announces for that are no stall.
//
// A try ends when it has made no progress for stallTimeout. If its failure is transient, the next
// try follows after a growing pause. The pull fails when no try has come further than the earlier
// ones for giveUpAfter. A large image may take an hour, but its world holds hosts meanwhile. So
// even a pull that advances ends after maxPullTime.
const (
	stallTimeout          = time.Minute
	firstPause, lastPause = time.Second, time.Minute
	maxPullTime           = 4 * time.Hour
	giveUpAfter           = 10 * time.Minute
	// pullLinger is how long a pull continues without a waiting run, in case the run is ordered again.
	pullLinger = 2 * time.Second

	// The leader accepts maxReported pulls in a report, each with maxTrouble bytes of error text.
	maxReported, maxTrouble = 256, 256
)

var errStalled = fmt.Errorf("no data has arrived for %v; check the registry or the file server", stallTimeout)

var errTooSlow = registryError{fmt.Errorf("its pull has taken %v; use a nearer registry, or a file", maxPullTime)}

// registryError wraps an error so that errors.Is matches it with client.ErrRegistry.
type registryError struct{ error }

func (registryError) Is(target error) bool { return target == client.ErrRegistry }

func givenUp(cause error) error {
	return registryError{fmt.Errorf("its pull has failed for %v: %w", giveUpAfter, cause)}
}

// pulls has the pulls in flight.
type pulls struct {
	engine  Engine
	log     hclog.Logger
	flights flights

	mu       sync.Mutex
	progress map[string]progress // by pullKey
	waiting  map[*Request]string // with the reason, if the request has lacked room
}

type progress struct {
	done, total uint64
	trouble     string // the last failure, until data arrives again
}

// pullKey identifies a shared pull. It includes the credentials, so that the wrong password of one
// job does not fail another job with the same image.
func (s Source) pullKey() string { return keyOf(s.CacheKey(), s.Image.GetName(), s.Credentials) }

// await starts or joins the pull for a request, and returns its result.
func (p *pulls) await(ctx context.Context, r Request) error {
	return p.flights.do(ctx, r.pullKey(), func(ctx context.Context) error { return p.pull(ctx, r.Source) })
}

func (p *pulls) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

func (p *pulls) pull(ctx context.Context, source Source) error {
	key := source.pullKey()
	log := p.log.With("image", source.Image.GetName())
	defer p.locked(func() { delete(p.progress, key) })
	ctx, cancel := context.WithTimeoutCause(ctx, maxPullTime, errTooSlow)
	defer cancel()
	if source.try.needs.Bytes == 0 { // a wait for room comes here at each poll
		log.Info("pulling an image")
	}
	var furthest uint64
	advancedAt := time.Now()
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		err := p.try(ctx, source)
		isTransient := errors.Is(err, puller.ErrUnavailable) || errors.Is(err, errStalled)
		if !isTransient || errors.Is(err, client.ErrRegistry) {
			return err
		}
		// The first try may have waited long for its turn, which is no fault of the registry.
		isFirstTry := pause == firstPause
		if isFirstTry && time.Since(advancedAt) > stallTimeout {
			advancedAt = time.Now().Add(-stallTimeout)
		}
		p.locked(func() {
			reached := p.progress[key]
			if reached.done > furthest {
				furthest = reached.done
				advancedAt = time.Now()
			}
			p.progress[key] = progress{total: reached.total, trouble: err.Error()}
		})
		if time.Since(advancedAt) >= giveUpAfter {
			return givenUp(err)
		}
		log.Warn("pulling an image failed; retrying", "error", err, "pause", pause)
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

func (p *pulls) try(ctx context.Context, source Source) error {
	key := source.pullKey()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer watchdog.Stop()
	var failingSince, pauseEnds time.Time // guarded by p.mu
	source.try.retry = func(cause error, pause time.Duration) error {
		p.log.Warn("a request for an image failed; retrying", "image", source.Image.GetName(), "error", cause, "pause", pause)
		p.mu.Lock()
		defer p.mu.Unlock()
		failingSince = cmp.Or(failingSince, time.Now())
		if time.Since(failingSince) >= giveUpAfter {
			return givenUp(cause)
		}
		pauseEnds = time.Now().Add(pause)
		watchdog.Reset(pause + stallTimeout)
		at := p.progress[key]
		at.trouble = cause.Error()
		p.progress[key] = at
		return nil
	}
	err := p.engine.Pull(ctx, source, func(done, total uint64) {
		p.locked(func() {
			pause := max(time.Until(pauseEnds), 0) // earlier data may still be reported meanwhile
			watchdog.Reset(pause + stallTimeout)
			if done > p.progress[key].done {
				failingSince = time.Time{}
			}
			next := progress{done: done, total: total}
			if done == 0 || pause > 0 {
				next.trouble = p.progress[key].trouble
			}
			p.progress[key] = next
		})
	})
	if err != nil && errors.Is(err, ctx.Err()) {
		return context.Cause(ctx)
	}
	return err // also if the watchdog has fired while the engine cleaned up
}

// progressOf describes a waiting request. p.mu must be held.
func (p *pulls) progressOf(r *Request) progress {
	at := p.progress[r.pullKey()]
	if at == (progress{}) {
		at.trouble = p.waiting[r]
	}
	return at
}

// Delay returns what holds up the container with a name; empty if its pull advances, or is over.
func (s *Store) Delay(world machine.Generation, name string) (why string) {
	s.pulls.locked(func() {
		for r := range s.pulls.waiting {
			if r.World == world && r.Name == name {
				why = s.pulls.progressOf(r).trouble
			}
		}
	})
	return why
}

// Pulls returns one pull for each world that waits for an image, the oldest world first.
func (s *Store) Pulls() (all []*musterv1.HostUsage_Pull) {
	s.pulls.locked(func() {
		for r := range s.pulls.waiting {
			at := s.pulls.progressOf(r)
			all = append(all, &musterv1.HostUsage_Pull{
				World: r.World.World, Generation: r.World.Number, DoneBytes: at.done, TotalBytes: at.total,
				Trouble: strings.ToValidUTF8(at.trouble[:min(len(at.trouble), maxTrouble)], ""),
			})
		}
	})
	slices.SortFunc(all, func(a, b *musterv1.HostUsage_Pull) int { return cmp.Compare(a.Generation, b.Generation) })
	all = slices.CompactFunc(all, func(a, b *musterv1.HostUsage_Pull) bool { return a.Generation == b.Generation })
	return all[:min(len(all), maxReported)]
}
