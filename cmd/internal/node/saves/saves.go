package saves

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/fsm"
)

const (
	// checkInterval is how soon a new leader notices that a save is due.
	checkInterval = 250 * time.Millisecond
	// retryInterval is the longest pause after a save that failed.
	retryInterval = time.Minute
	// slowSave is the duration after which a save raises an alarm.
	slowSave = 5 * time.Minute
	// stopTimeout is how long a node that stops waits for a directory that hangs.
	stopTimeout = time.Second
)

// Schedule configures saves. The zero value saves nothing.
type Schedule struct {
	Every time.Duration
	// Keep is the number of this cluster's files that stay in Dir, at least 1.
	Keep int
	Dir  string
	// MaxBytes, unless it is 0, bounds the size of those files together. The newest two always stay.
	MaxBytes int64
}

// Source is the node whose state is saved.
type Source interface {
	// ShouldSave reports whether it is up to this node to save now.
	ShouldSave() bool
	ClusterID() string
	// RevokedAt returns the state's number after the last revocation; 0 if none is known.
	RevokedAt() uint64
	Freeze() (*fsm.Frozen, error)
}

// Stats describes the saves of one node.
type Stats struct {
	Every time.Duration
	// Newest is the time of the newest save, or of the first attempt if no save exists. It is zero
	// while the node does not lead.
	Newest time.Time
	// Problem is why the leader has no recent save; nil if saves succeed.
	Problem         error
	Saves, Failures uint64
	// Duration and Bytes are those of the last save that succeeded.
	Duration time.Duration
	Bytes    int64
}

// Saver follows a Schedule. Safe for concurrent use.
type Saver struct {
	schedule Schedule
	source   Source
	log      hclog.Logger
	maxBytes int64 // of a file that can be restored

	mu        sync.Mutex
	stats     Stats
	busySince time.Time // zero unless the directory is in use
}

// New returns a Saver that does not run yet.
func New(schedule Schedule, source Source, log hclog.Logger) *Saver {
	return &Saver{schedule: schedule, source: source, log: log, maxBytes: fsm.MaxRestoreBytes, stats: Stats{Every: schedule.Every}}
}

// Stats returns the current statistics. It does not block, even if the directory hangs.
func (s *Saver) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := s.stats
	if !s.busySince.IsZero() && time.Since(s.busySince) > slowSave {
		stats.Problem = fmt.Errorf("a backup has not finished after %v", time.Since(s.busySince).Round(time.Second))
	}
	return stats
}

func (s *Saver) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// Run saves until ctx ends. It then abandons a write that hangs, since the directory may be remote.
func (s *Saver) Run(ctx context.Context) {
	if s.schedule.Every <= 0 {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for sleep(ctx, checkInterval) == nil {
			if s.source.ShouldSave() {
				s.lead(ctx)
			}
		}
	}()
	<-ctx.Done()
	select {
	case <-done:
	case <-time.After(stopTimeout):
	}
}

// lead saves while the node leads. It continues the schedule of the files that it finds, so that
// leader changes neither delay saves nor displace old ones.
func (s *Saver) lead(ctx context.Context) {
	defer s.update(func() { s.stats.Newest, s.stats.Problem = time.Time{}, nil })
	dir := directory{s.schedule.Dir, s.source.ClusterID()}
	now := time.Now()
	s.update(func() { s.busySince = now })
	newest := now
	p := plan{due: now}
	if files, _ := dir.list(); len(files) > 0 { // if listing fails, the next save reports it
		p.covered = files[0].number
		if age := now.Sub(files[0].time); age >= 0 { // else a clock is wrong
			newest = now.Add(-age) // on the monotonic clock
			p.due = newest.Add(s.schedule.Every)
		}
	}
	s.update(func() { s.busySince, s.stats.Newest = time.Time{}, newest })
	for ctx.Err() == nil && s.source.ShouldSave() {
		if !time.Now().Before(p.due) || s.source.RevokedAt() > p.covered {
			s.save(ctx, dir, &p)
		}
		_ = sleep(ctx, checkInterval)
	}
}

// plan decides when a leader saves next: when that is due, or after a revocation. A new cluster
// takes its identities from a backup, so an older file would make the revoked one valid again.
type plan struct {
	due time.Time
	// covered is the state's number at the last attempt, or in the newest file.
	covered uint64
	// extra is the newest file, if that was written ahead of the schedule. The next such file
	// replaces it, so that many revocations do not displace the older backups.
	extra string
}

// save makes one attempt, and updates the plan.
func (s *Saver) save(ctx context.Context, dir directory, p *plan) {
	began := time.Now()
	state, err := s.source.Freeze()
	if err != nil {
		return // A restore is in progress, so retry at the next check.
	}
	s.update(func() { s.busySince = began })
	p.covered = state.Number()
	path, size, err := dir.write(ctx, state, began)
	if err == nil {
		s.log.Info("saved the state", "file", path, "bytes", size)
		s.update(func() {
			s.stats.Saves++
			s.stats.Newest = began
			s.stats.Duration = time.Since(began)
			s.stats.Bytes = size
		})
		replaced := p.advance(began, s.schedule.Every, path)
		if size > s.maxBytes { // Such a file must not displace those that can be restored.
			err = fmt.Errorf("%s is too large to be restored, so older files are kept; delete worlds or jobs", path)
		} else {
			err = dir.prune(ctx, s.schedule.filesToKeep(size), path, replaced)
		}
	} else {
		p.due = time.Now().Add(min(s.schedule.Every, retryInterval))
	}
	s.update(func() { s.busySince, s.stats.Problem = time.Time{}, err })
	if err != nil && ctx.Err() == nil {
		s.log.Error("the scheduled save failed", "error", err)
		s.update(func() { s.stats.Failures++ })
	}
}

// advance notes a file that was begun at some time. It returns the file that this one replaces.
func (p *plan) advance(began time.Time, every time.Duration, path string) (replaced string) {
	if began.Before(p.due) {
		replaced, p.extra = p.extra, path
		return replaced
	}
	p.due, p.extra = began.Add(every), ""
	return ""
}

// filesToKeep returns how many files stay if each has some size.
func (s Schedule) filesToKeep(size int64) int {
	if s.MaxBytes == 0 {
		return s.Keep
	}
	return int(min(int64(s.Keep), max(s.MaxBytes/max(size, 1), 2)))
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}
