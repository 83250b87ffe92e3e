package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/rig"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// joiningSessions is how many sessions add their members at the same time.
	joiningSessions = 4
	// expiryLimit is the time that dead procs get to expire after their lease.
	expiryLimit = 15 * time.Second
)

// fleet is many procs that report rarely. Each session reports for the procs of its own world.
type fleet struct {
	*scaleConfig
	members *members.Client
	start   time.Time
	dying   atomic.Bool // from the next report on, some procs are dead

	mu      sync.Mutex
	samples []time.Duration // of reports until they were acknowledged
	reports int             // of one proc each
	worlds  []string
	dead    map[string]map[uint32]time.Time // last report, by world and rank, of those that have not expired
	late    []time.Duration                 // from the end of a dead proc's lease to its expiry
}

// fleet measures a fleet from its first join until its dead have expired.
func (cfg *scaleConfig) fleet(ctx context.Context, c *cluster.Cluster, m *members.Client, procs int) (scaled, error) {
	f := &fleet{scaleConfig: cfg, members: m, start: time.Now(), dead: map[string]map[uint32]time.Time{}}
	s := scaled{procs: procs}
	empty, err := rig.ReadUsage(ctx, c.URLs()...)
	if err != nil {
		return s, err
	}
	reporting, stop := context.WithCancel(ctx)
	defer stop()
	sessions, reporting := errgroup.WithContext(reporting)
	if err := f.join(ctx, reporting, sessions, procs); err != nil {
		return s, err
	}
	s.joining = time.Since(f.start)
	sessions.Go(func() error { return f.watch(reporting) })

	f.mu.Lock()
	f.samples, f.reports = nil, 0
	f.mu.Unlock()
	start := time.Now()
	before, err := rig.ReadUsage(ctx, c.URLs()...)
	if err != nil {
		return s, err
	}
	_ = load.Sleep(reporting, cfg.duration/2)
	f.dying.Store(cfg.die > 0)
	_ = load.Sleep(reporting, cfg.duration/2)
	after, err := rig.ReadUsage(ctx, c.URLs()...)
	if err != nil {
		return s, err
	}
	elapsed := time.Since(start).Seconds()
	f.mu.Lock()
	s.reports = load.Result{PerSecond: float64(f.reports) / elapsed, Summary: load.Summarize(f.samples)}
	f.mu.Unlock()
	s.cores, s.heap = (after.CPU-before.CPU)/elapsed, (after.Heap-empty.Heap)/float64(procs)

	undetected := f.awaitExpiries(reporting)
	healthy, err := f.healthy(ctx)
	stop()
	if err := errors.Join(sessions.Wait(), err); err != nil {
		return s, err
	}
	s.expiry = load.Summarize(f.late)
	s.wrong = procs - len(f.late) - healthy + undetected
	return s, nil
}

// join adds all procs. Each session reports as soon as its own have joined, so that the first
// do not expire before the last have joined.
func (f *fleet) join(ctx, reporting context.Context, sessions *errgroup.Group, procs int) error {
	var joined atomic.Int64
	defer load.Progress(os.Stderr, "procs have joined", &joined)()
	joining, ctx := errgroup.WithContext(ctx)
	joining.SetLimit(joiningSessions)
	for i := range f.sessions {
		joining.Go(func() error {
			world, err := f.members.NewWorld(ctx, f.interval, f.lease)
			if err != nil {
				return err
			}
			n := (procs + i) / f.sessions
			refs, epoch, err := f.members.JoinAll(ctx, world, n, &joined)
			if err != nil {
				return err
			}
			f.mu.Lock()
			f.worlds = append(f.worlds, world)
			f.mu.Unlock()
			sessions.Go(func() error {
				if err := f.report(reporting, i, epoch, refs); err != nil && reporting.Err() == nil {
					return fmt.Errorf("session %d: %w", i, err)
				}
				return nil
			})
			return nil
		})
	}
	return joining.Wait()
}

// report reports once per interval until ctx ends. The sessions take turns within an interval.
func (f *fleet) report(ctx context.Context, number int, epoch uint64, procs []*musterv1.ProcRef) error {
	session, err := f.members.Open(ctx, number, epoch, procs)
	if err != nil {
		return err
	}
	next := f.start.Add(f.interval * time.Duration(number) / time.Duration(f.sessions))
	for died := false; len(procs) > 0; {
		for !next.After(time.Now()) {
			next = next.Add(f.interval)
		}
		if err := load.Sleep(ctx, time.Until(next)); err != nil {
			return err
		}
		if f.dying.Load() && !died {
			died = true
			procs = f.bury(procs, session.Reported)
			session.SetMembers(procs)
		}
		sent := time.Now()
		if err := session.Report(); err != nil {
			return err
		}
		f.mu.Lock()
		f.samples, f.reports = append(f.samples, time.Since(sent)), f.reports+len(procs)
		f.mu.Unlock()
	}
	<-ctx.Done() // the session stays open, like that of a host whose programs have hung
	return nil
}

// bury chooses the dead among the procs of a session, and returns the others.
func (f *fleet) bury(procs []*musterv1.ProcRef, reported time.Time) (living []*musterv1.ProcRef) {
	dead := map[uint32]time.Time{}
	for _, i := range rand.Perm(len(procs))[:int(math.Ceil(f.die*float64(len(procs))))] {
		dead[procs[i].GetRank()] = reported
	}
	for _, p := range procs {
		if _, died := dead[p.GetRank()]; !died {
			living = append(living, p)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dead[procs[0].GetWorld()] = dead
	return living
}

// watch notes when the dead expire, until ctx ends.
func (f *fleet) watch(ctx context.Context) error {
	req := &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_PROC_EXPIRED}}
	err := f.members.Cluster.Watch(ctx, req, func(m *musterv1.WatchResponse) error {
		now := time.Now()
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, e := range m.GetEvents() {
			dead := f.dead[e.GetWorld()]
			for rank := range id.Ranks(e.GetRanks()) {
				if reported, ok := dead[rank]; ok {
					delete(dead, rank)
					f.late = append(f.late, now.Sub(reported)-f.lease)
				}
			}
		}
		return nil
	})
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("watch: %w", err)
}

// awaitExpiries waits until all dead procs have expired, and returns the number of those that
// have not.
func (f *fleet) awaitExpiries(ctx context.Context) (left int) {
	for start := time.Now(); ; {
		f.mu.Lock()
		if left = 0; f.dying.Load() {
			left = f.sessions - len(f.dead) // these have not reported since
		}
		for _, dead := range f.dead {
			left += len(dead)
		}
		f.mu.Unlock()
		if left == 0 || time.Since(start) > f.lease+expiryLimit || load.Sleep(ctx, 100*time.Millisecond) != nil {
			return left
		}
	}
}

// healthy returns how many procs are healthy according to the cluster.
func (f *fleet) healthy(ctx context.Context) (n int, err error) {
	for _, world := range f.worlds {
		view, err := f.members.Cluster.View(ctx, &musterv1.ViewRequest{Worlds: []string{world}, OmitProcs: true})
		if err != nil {
			return 0, err
		}
		for _, w := range view.GetWorlds() {
			n += int(w.GetHealthy())
		}
	}
	return n, nil
}
