package workload

import (
	"context"
	"errors"
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Situations that watchers see. The subject is the host, or the world.
const (
	HostLost        Situation = "a host was lost"
	WorldRestarting Situation = "a world was restarting"
	WorldPreempted  Situation = "a world was preempted"
	WatchRestored   Situation = "a watch met a restore"
)

// watchers is the actor that follows all events. It goes on until check, to see the others settle.
type watchers struct {
	cfg        *Config
	operations *operations
	all        []*watcher
	stop       context.CancelFunc
	watching   sync.WaitGroup

	mu     sync.Mutex
	newest uint64 // the number of the last event in the timeline
	losses []loss
}

// watcher is one client that watches.
type watcher struct {
	name      string
	client    *client.Client
	number    atomic.Uint64          // up to which it has all events
	hosts     map[uint32]watchedHost // by number
	stretches []*stretch
}

type watchedHost struct {
	name   string
	joined time.Duration // in cluster time; 0 if the watcher has not seen that
}

// stretch is what one call of Watch has delivered: the events above from, up to and including to.
type stretch struct {
	from, to     uint64
	events       []seenEvent
	err          error // why it ended
	began, ended time.Time
}

type seenEvent struct {
	*musterv1.Event
	at time.Time
}

func newWatchers(cfg *Config, operations *operations) *watchers {
	ctx, stop := context.WithCancel(context.Background())
	a := &watchers{cfg: cfg, operations: operations, stop: stop}
	for _, name := range []string{"watcher-1", "watcher-2"} {
		w := &watcher{name: name, client: cfg.Connect(name), hosts: map[uint32]watchedHost{}}
		a.all = append(a.all, w)
		a.watching.Go(func() { a.follow(ctx, w) })
	}
	return a
}

func (a *watchers) act(context.Context) {}

// follow watches until ctx ends. After a gap it goes on as the error advises.
func (a *watchers) follow(ctx context.Context, w *watcher) {
	for from := uint64(0); ; {
		pool, err := w.client.Cluster().Hosts(ctx, &musterv1.HostsRequest{})
		if err == nil {
			for _, h := range pool.Hosts {
				w.hosts[h.Proc.Rank] = watchedHost{name: h.Name}
			}
			if from == 0 {
				from = pool.Number
			}
			err = a.watch(ctx, w, from)
		}
		var compacted *client.Compacted
		var restored *client.Restored
		switch {
		case ctx.Err() != nil:
			return
		case errors.As(err, &compacted) && compacted.Number > from:
			from = compacted.Number
		case errors.As(err, &restored) && restored.Epoch > from:
			from = restored.Epoch
			a.cfg.Record.Reach(WatchRestored, w.name)
		default:
			a.cfg.Record.Failf(Watch, time.Now(), []string{w.name}, "%s cannot watch from number %d: %v", w.name, from, err)
			return
		}
	}
}

func (a *watchers) watch(ctx context.Context, w *watcher, from uint64) error {
	s := &stretch{from: from, to: from, began: time.Now()}
	w.stretches = append(w.stretches, s)
	s.err = w.client.Cluster().Watch(ctx, &musterv1.WatchRequest{From: from}, func(r *musterv1.WatchResponse) error {
		for _, e := range r.Events {
			if e.Role == musterv1.Role_ROLE_HOST && e.Kind == musterv1.Event_KIND_PROC_JOINED {
				for number := range id.Ranks(e.Ranks) {
					w.hosts[number] = watchedHost{e.Machine, time.Duration(e.ClockNs)}
				}
			}
			s.events = append(s.events, seenEvent{e, time.Now()})
			a.announce(w, e)
		}
		s.to = r.Number
		w.number.Store(r.Number)
		return nil
	})
	s.ended = time.Now()
	return s.err
}

// announce adds an event to the timeline, unless the other watcher was faster.
func (a *watchers) announce(w *watcher, e *musterv1.Event) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if e.Number <= a.newest {
		return
	}
	a.newest = e.Number
	record, subject, text := a.cfg.Record, e.World, e.Text
	if e.Role == musterv1.Role_ROLE_HOST || e.World == membersWorld && e.Machine != "" {
		subject = e.Machine
	}
	if e.Kind == musterv1.Event_KIND_WORLD_STATUS {
		text = strings.TrimPrefix(e.Status.String(), "STATUS_") + ": " + text
	}
	// Stops name no world, and the operations on keys are in the timeline already.
	if e.Kind != musterv1.Event_KIND_STOP_BEGUN && e.Kind != musterv1.Event_KIND_STOP_DONE && !strings.HasPrefix(e.World, "key-") {
		record.Notef(subject, "event %s: %s", strings.ToLower(strings.TrimPrefix(e.Kind.String(), "KIND_")), text)
	}
	switch {
	case e.Kind == musterv1.Event_KIND_PROC_EXPIRED, e.Kind == musterv1.Event_KIND_UNDELIVERABLE:
		for rank := range id.Ranks(e.Ranks) { // ranks of other worlds are lost with their hosts
			if e.Role == musterv1.Role_ROLE_HOST {
				h := w.hosts[rank]
				a.losses = append(a.losses, loss{h.name, h.joined, time.Duration(e.ClockNs), time.Now()})
				record.Reach(HostLost, h.name)
			} else if e.World == membersWorld {
				a.losses = append(a.losses, loss{memberName(rank), 0, time.Duration(e.ClockNs), time.Now()})
				record.Reach(MemberExpired, memberName(rank))
			}
		}
	case e.Status == musterv1.Status_STATUS_RESTARTING && strings.HasPrefix(e.Text, "preempted"): // no field says so
		record.Reach(WorldPreempted, e.World)
	case e.Status == musterv1.Status_STATUS_RESTARTING:
		record.Reach(WorldRestarting, e.World)
	}
}

// settle waits until each watcher has caught up with a read.
func (a *watchers) settle(ctx context.Context) {
	for _, w := range a.all {
		view, err := w.client.Cluster().View(ctx, &musterv1.ViewRequest{Worlds: keys, OmitProcs: true})
		if err != nil {
			a.cfg.Record.Failf(Progress, time.Now(), []string{w.name}, "%s cannot read after the faults: %v", w.name, err)
		} else if !awaitTrue(ctx, func() bool { return w.number.Load() >= view.Number }) {
			a.cfg.Record.Failf(Watch, time.Now(), []string{w.name}, "%s is still at number %d of %d", w.name, w.number.Load(), view.Number)
		}
	}
}

// awaitTrue polls a condition. It returns false if ctx ends first.
func awaitTrue(ctx context.Context, holds func() bool) bool {
	for !holds() && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}
	return holds()
}

func (a *watchers) check() {
	a.stop()
	a.watching.Wait()
	for _, w := range a.all {
		_ = w.client.Close() // nothing depends on it
		w.checkOrder(a.cfg.Record)
		w.checkGaps(a.cfg.Record)
		w.checkWrites(a.cfg.Record, a.operations.history)
	}
	a.all[0].checkSame(a.cfg.Record, a.all[1])
}

// seen yields the events of each watcher. The watchers must have ended.
func (a *watchers) seen() iter.Seq[*musterv1.Event] {
	return func(yield func(*musterv1.Event) bool) {
		for _, w := range a.all {
			for _, s := range w.stretches {
				for _, e := range s.events {
					if !yield(e.Event) {
						return
					}
				}
			}
		}
	}
}

// mayHaveMissed reports whether the events of some moment may lie in a gap of each watcher. A gap
// precedes each stretch.
func (a *watchers) mayHaveMissed(at time.Time) bool {
	for _, w := range a.all {
		for i, s := range w.stretches {
			// The last event before a gap may have been long on its way.
			reaches := i == len(w.stretches)-1 || len(s.events) > 0 && s.events[len(s.events)-1].at.After(at.Add(a.cfg.Lease))
			if s.began.Before(at) && reaches {
				return false
			}
		}
	}
	return len(a.all) > 0
}
