package storage

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

// A leader whose disk hangs would lead forever: its heartbeats do not wait for the disk, so its
// followers keep it, but nothing can be committed. The fence watches every write of log, term and
// vote. It closes while a write is late, and after a write has failed. A fenced node sends no
// entries, requests no vote and grants none, so that the others elect another leader.
//
// A late write cannot be abandoned, because it may reach the disk after later ones.

const (
	// HangLimit is how late a write may be before the process must end.
	HangLimit = 10 * time.Second
	// hangStep is how often the age of a late write is checked. If the whole process was paused, its
	// disk did not hang: a pause counts as two steps at most.
	hangStep = 100 * time.Millisecond
	// probeInterval separates probes of the disk, and retries of a write that must succeed.
	probeInterval = 500 * time.Millisecond
	// probation is for how long all probes must succeed before the node may lead again.
	probation = 10 * time.Second
)

// Events are the callbacks of a Fence. Each may be nil, and must not block.
type Events struct {
	// Changed is called when the results of Closed and MayLead may have changed.
	Changed func()
	// Hung is called once, when a write is later than HangLimit.
	Hung func(what string)
	// Stored is called with the duration of each write of entries into the log.
	Stored func(time.Duration)
	// Outdated is called when a snapshot has replaced a log that was longer. Raft still assumes the
	// end of the old log. It would reject all entries after the snapshot and receive the snapshot
	// again, forever (raft#697), so it must be restarted.
	Outdated func()
}

// Fence reports whether the disk takes writes. Its methods may be called concurrently.
type Fence struct {
	delay  time.Duration
	events Events
	write  func() error  // a probe
	failed chan struct{} // capacity one: a write has failed, so probes are needed

	insisting atomic.Int32 // the number of writes that are being repeated

	mu      sync.Mutex
	late    map[*diskWrite]struct{}
	hung    bool
	err     error     // of the last failed write; nil after the probation
	healthy time.Time // since when all probes have succeeded; zero if the last one failed
}

// diskWrite is a write in progress.
type diskWrite struct {
	what  string
	began time.Time
	done  chan struct{}
}

// Fence watches all writes of the store from now on. Call it before Raft uses the store.
func (s *Store) Fence(delay time.Duration, e Events) *Fence {
	f := &Fence{delay: delay, events: e, write: s.probe, failed: make(chan struct{}, 1), late: map[*diskWrite]struct{}{}}
	s.log.fence, s.votes.fence, s.snapshots.fence = f, f, f
	s.log.stored = e.Stored
	s.log.emptied = func(first, last uint64) {
		if snapshot := s.SnapshotIndex(); snapshot < first || last < snapshot {
			return
		}
		s.outdated.Store(true)
		if e.Outdated != nil {
			e.Outdated()
		}
	}
	return f
}

// watch runs a write and returns its error. A nil Fence only runs it.
func (f *Fence) watch(what string, write func() error) error {
	if f == nil {
		return write()
	}
	w := &diskWrite{what: what, began: time.Now(), done: make(chan struct{})}
	late := time.AfterFunc(f.delay, func() { f.escalate(w) })
	err := write()
	late.Stop()
	f.ended(w, err)
	return err
}

// insist repeats a write until it succeeds. A nil Fence runs it once.
//
// Probes do not count meanwhile. A disk may take them and still refuse this write, and a leader
// that waits for it would go on sending heartbeats.
func (f *Fence) insist(what string, write func() error) error {
	err := f.watch(what, write)
	if err == nil || f == nil {
		return err
	}
	f.insisting.Add(1)
	defer f.insisting.Add(-1)
	for err != nil {
		time.Sleep(probeInterval)
		err = f.watch(what, write)
	}
	return nil
}

func (f *Fence) ended(w *diskWrite, err error) {
	f.mu.Lock()
	close(w.done)
	_, changed := f.late[w]
	delete(f.late, w)
	if err != nil {
		f.err, f.healthy, changed = fmt.Errorf("%s: %w", w.what, err), time.Time{}, true
		select {
		case f.failed <- struct{}{}:
		default:
		}
	}
	f.mu.Unlock()
	if changed {
		f.changed()
	}
}

// escalate closes the fence for a late write, and reports the write if it does not return at all.
func (f *Fence) escalate(w *diskWrite) {
	f.mu.Lock()
	select {
	case <-w.done:
		f.mu.Unlock()
		return
	default:
	}
	f.late[w] = struct{}{}
	f.mu.Unlock()
	f.changed()
	tick := time.NewTicker(hangStep)
	defer tick.Stop()
	for age, checked := f.delay, time.Now(); age < HangLimit; {
		select {
		case <-w.done:
			return
		case <-tick.C:
		}
		age, checked = age+min(time.Since(checked), 2*hangStep), time.Now()
	}
	f.mu.Lock()
	first := !f.hung
	f.hung = true
	f.mu.Unlock()
	if first && f.events.Hung != nil {
		f.events.Hung(fmt.Sprintf("%s has not returned from the disk for %v", w.what, HangLimit))
	}
}

func (f *Fence) changed() {
	if f.events.Changed != nil {
		f.events.Changed()
	}
}

// Closed reports whether a write is late, or has failed and no probe has succeeded since.
func (f *Fence) Closed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.late) > 0 || f.err != nil && f.healthy.IsZero()
}

// refusal returns the error of a write, unless a probe has succeeded since. A nil Fence has none.
func (f *Fence) refusal() error {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.healthy.IsZero() {
		return nil
	}
	return f.err
}

// MayLead reports whether the node may stand for election and lead: no write is late, and the
// probation after a failed write has ended.
func (f *Fence) MayLead() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.late) == 0 && f.err == nil
}

// Overdue returns the age of the oldest late write; 0 if no write is late.
func (f *Fence) Overdue() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if w := f.oldest(); w != nil {
		return time.Since(w.began)
	}
	return 0
}

// oldest returns the oldest late write, or nil. Called with mu held.
func (f *Fence) oldest() *diskWrite {
	var oldest *diskWrite
	for w := range f.late {
		if oldest == nil || w.began.Before(oldest.began) {
			oldest = w
		}
	}
	return oldest
}

// Problem describes for the operator what is wrong with the disk; empty if nothing is.
func (f *Fence) Problem() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	oldest := f.oldest()
	switch {
	case oldest != nil:
		return fmt.Sprintf("the disk hangs: %s has taken %v so far; until it returns, the node neither leads nor votes, and after %v its process ends",
			oldest.what, time.Since(oldest.began).Round(hangStep), HangLimit)
	case f.err != nil && f.healthy.IsZero():
		return fmt.Sprintf("the disk refuses writes: %v; until a write succeeds, the node neither leads nor votes: free some space, or repair the disk", f.err)
	case f.err != nil:
		return fmt.Sprintf("the disk refused a write (%v) and has accepted writes again for %v: after %v the node may lead again",
			f.err, time.Since(f.healthy).Round(hangStep), probation)
	}
	return ""
}

// Run probes the disk after a failed write until the probation has ended. It returns with ctx.
func (f *Fence) Run(ctx context.Context, logger hclog.Logger) {
	for {
		select {
		case <-f.failed:
		case <-ctx.Done():
			return
		}
		problem := f.Problem()
		if problem == "" {
			continue // that write failed during the last probation
		}
		logger.Error("the disk refuses writes: this node neither leads nor votes until it accepts them", "problem", problem)
		for recovered := false; !recovered; {
			select {
			case <-time.After(probeInterval):
			case <-ctx.Done():
				return
			}
			began := time.Now()
			recovered = f.probed(began, f.write())
		}
		logger.Info("the disk has accepted writes for long enough: this node may lead again")
	}
}

// probed records the result of a probe, and reports whether the probation has ended.
func (f *Fence) probed(began time.Time, err error) bool {
	f.mu.Lock()
	switch {
	case f.err == nil:
	case err != nil:
		f.err, f.healthy = fmt.Errorf("probe the disk: %w", err), time.Time{}
	case time.Since(began) > f.delay, f.insisting.Load() > 0:
		f.healthy = time.Time{}
	case f.healthy.IsZero():
		f.healthy = began
	case time.Since(f.healthy) >= probation:
		f.err, f.healthy = nil, time.Time{}
	}
	recovered := f.err == nil
	f.mu.Unlock()
	f.changed()
	return recovered
}
