package logs

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/transport/client"
)

// A round of the cleaner (tidy) updates the index, and then trims the logs if they exceed their
// bound (trim.go). The index is updated in two ways:
//
//	measureActive  reads the directories in which runs have started, run or ended
//	scan           reads all directories
//
// Both pause in proportion to their cost. If a scan takes 0.2 s, the next one is due after 200 s,
// or after 20 s while the logs exceed the bound. An urgent round (CleanNow) always measures the
// active directories, and scans if the shorter pause is over.
//
// A reading may be slow only because the machine has stalled, so each pause has an upper limit.

const (
	// maxRuns is the number of runs of a rank whose logs a host keeps.
	maxRuns = 100
	// The cleaner checks the bound within touchDelay after a run has started or ended, and else once
	// in boundInterval.
	touchDelay, boundInterval = time.Second, 10 * time.Second
	// scanInterval is the least time between two routine scans of all logs.
	scanInterval = time.Minute
	// After reading directories, the cleaner pauses for routinePause times as long as the read took.
	// If a run has started or ended, or space is short, the factor is reasonPause.
	reasonPause, routinePause = 100, 1000
	// These limit the pauses after measureActive, on which the bound depends, and after a scan.
	maxMeasurePause, maxScanPause = time.Minute, time.Hour
	// NewestGrace is how long the world with the newest ended run keeps the last ended run of each
	// rank beyond the bound, so that its owner can read why it has failed.
	NewestGrace = 10 * time.Minute
	// tailsTimeout is how long CleanNow waits until the servers have the end of ended runs.
	tailsTimeout = 2 * time.Second
)

// Cleaner deletes logs: those of worlds that are gone (expiry.go), runs beyond maxRuns, and
// the oldest ones beyond the bound. It works from an index, so a round reads only directories that
// have changed. A start waits for it at most while it unlinks the files of one run.
type Cleaner struct {
	tracker *Tracker
	logs    Store
	log     hclog.Logger

	indexing          sync.Mutex // guards the rest
	dirs              map[string]*storedDir
	used              usage
	scanned, measured pacing
	epoch             uint64 // the cluster's epoch in which the fates in dirs were learned
}

// pacing is when directories were last read, and how long that took.
type pacing struct {
	ended time.Time
	took  time.Duration
}

func pacingSince(began time.Time) pacing { return pacing{time.Now(), time.Since(began)} }

// isDue reports whether the pause is over. It is a multiple of p.took, between least and most.
func (p pacing) isDue(least, most, multiple time.Duration) bool {
	return time.Since(p.ended) >= min(max(least, multiple*p.took), most)
}

// NewCleaner returns a cleaner, or nil if the output goes to no Store, as under `muster run`.
func NewCleaner(tracker *Tracker, stateDir string, log hclog.Logger) *Cleaner {
	logs, ok := tracker.output.(Store)
	if !ok {
		return nil
	}
	logs.private = logs.Dir == filepath.Join(stateDir, "logs")
	return &Cleaner{tracker: tracker, logs: logs, log: log, dirs: map[string]*storedDir{}}
}

// touch marks the directory of log for the cleaner to measure. k.output must be a Store.
func (k *Tracker) touch(log string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.touched[k.output.(Store).nameOf(log)] = true
}

func (k *Tracker) isTouched() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.touched) > 0
}

// takeTouched returns the directories that were touched since its last call.
func (k *Tracker) takeTouched() map[string]bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	names := k.touched
	k.touched = map[string]bool{}
	return names
}

// Run deletes logs until ctx ends. c may be nil.
func (c *Cleaner) Run(ctx context.Context, m *client.Member) {
	if c == nil {
		return
	}
	var fates sync.WaitGroup
	defer fates.Wait()
	fates.Go(func() { c.followFates(ctx, m) }) // concurrently, since the bound must hold without a leader
	var last time.Time
	for {
		if c.tracker.isTouched() || time.Since(last) >= boundInterval {
			c.tidy(ctx, routineRound)
			last = time.Now()
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(touchDelay):
		}
	}
}

// CleanNow enforces the bound at once, and reports whether it has deleted logs. Call it when a
// start has failed for lack of space. Unlike a routine round, it detects an exhausted quota and
// ignores NewestGrace. It can take seconds. c may be nil.
func (c *Cleaner) CleanNow(ctx context.Context) (deleted bool) {
	if c == nil {
		return false
	}
	c.awaitTails(ctx)
	return c.tidy(ctx, urgentRound)
}

// awaitTails waits until the servers have the end of each ended run, at most for tailsTimeout.
func (c *Cleaner) awaitTails(ctx context.Context) {
	isUnsent := func(t *tracked) bool { return t.ended.Load() } // a run is tracked until its end is sent
	began := time.Now()
	for ctx.Err() == nil && time.Since(began) < tailsTimeout && c.tracker.tracksAny(isUnsent) {
		time.Sleep(followInterval)
	}
}

// These are the values of the argument urgent.
const routineRound, urgentRound = false, true

// tidy updates the index, and deletes the logs beyond maxRuns and the bound.
func (c *Cleaner) tidy(ctx context.Context, urgent bool) (deleted bool) {
	c.indexing.Lock()
	defer c.indexing.Unlock()
	if c.scanned.isDue(scanInterval, maxScanPause, routinePause) {
		c.scan(ctx)
	}
	if urgent || c.isMeasureDue() {
		c.measureActive()
	}
	// The index may lack the logs of other agents, or have some that were deleted by hand.
	needsSpace := urgent || !c.used.within(c.logs.bound(c.used, routineRound))
	if needsSpace && c.scanned.isDue(0, maxScanPause, reasonPause) {
		c.scan(ctx)
	}
	bound := c.logs.bound(c.used, urgent)
	if c.used.within(bound) {
		return false
	}
	return c.trim(ctx, bound, urgent)
}

func (c *Cleaner) isMeasureDue() bool {
	isDueEarly := c.tracker.isTouched() && c.measured.isDue(0, maxMeasurePause, reasonPause)
	return isDueEarly || c.measured.isDue(boundInterval, maxMeasurePause, routinePause)
}

// scan measures all directories.
func (c *Cleaner) scan(ctx context.Context) {
	began := time.Now()
	unseen := maps.Clone(c.dirs)
	for name := range c.logs.generations {
		if ctx.Err() != nil {
			return
		}
		c.measure(name)
		delete(unseen, name)
	}
	for name := range unseen {
		c.measure(name) // drops the entry if the directory is gone
	}
	c.scanned = pacingSince(began)
}

// measureActive measures the directories of runs that have started, run or ended since its last
// call, and limits their runs.
func (c *Cleaner) measureActive() {
	for _, t := range c.tracker.allTracked() {
		c.tracker.touch(t.path)
	}
	names := c.tracker.takeTouched()
	began := time.Now()
	for name := range names {
		c.measure(name)
	}
	c.measured = pacingSince(began)
	for name := range names {
		c.limitRuns(name)
	}
}

// measure updates the index for one directory, and returns its entry; nil if it has gone.
func (c *Cleaner) measure(name string) *storedDir {
	old := c.dirs[name]
	d := c.logs.measure(name)
	c.used = c.used.minus(old.used()).plus(d.used())
	if d == nil {
		delete(c.dirs, name)
		return nil
	}
	if old != nil && old.origin == d.origin {
		d.fate, d.askedAt = old.fate, old.askedAt
	}
	c.dirs[name] = d
	return d
}

// limitRuns deletes all but the newest maxRuns runs of each rank in a directory.
func (c *Cleaner) limitRuns(name string) {
	d := c.dirs[name]
	if d == nil || len(d.runs) < maxRuns {
		return
	}
	newestFirst := func(a, b storedRun) int { return cmp.Compare(b.serial, a.serial) }
	earlier := map[uint32]int{} // by rank
	changed := false
	for _, r := range slices.SortedFunc(slices.Values(d.runs), newestFirst) {
		if r.isLatest() {
			continue
		}
		earlier[r.rank]++
		if earlier[r.rank] < maxRuns { // the latest run also counts toward maxRuns
			continue
		}
		if err := c.deleteRun(name, r, nil); err == nil {
			changed = true
		}
	}
	if changed {
		c.measure(name)
	}
}

// deleteRun deletes the files of a run, unless it still runs or the servers lack its end. It also
// spares a run with a file in open, which may be nil. The caller updates the index.
func (c *Cleaner) deleteRun(name string, r storedRun, open map[fileID]bool) error {
	log := filepath.Join(c.logs.Dir, name, logName(r.rank))
	isRun := func(t *tracked) bool { return t.path == log && (r.isLatest() || r.serial == t.run.Serial) }
	c.tracker.renaming.Lock()
	release, err := func() {}, errLogInUse
	if !c.tracker.tracksAny(isRun) {
		release, err = c.logs.unlinkRun(name, r, open)
	}
	c.tracker.renaming.Unlock()
	release() // frees the disk blocks, which is too slow to do under the lock
	if err != nil && !errors.Is(err, errLogInUse) && !errors.Is(err, fs.ErrNotExist) {
		c.log.Debug("deleting a log failed", "log", log, "error", err)
	}
	return err
}

// deleteIfEmpty deletes a directory without runs. It keeps the directory if its world may run here
// again, since the directory records which serials were used.
func (c *Cleaner) deleteIfEmpty(name string) {
	d := c.dirs[name]
	if d == nil || len(d.runs) > 0 || d.mayRunAgain() {
		return
	}
	c.tracker.renaming.Lock()
	if !c.tracker.tracksAny(func(t *tracked) bool { return c.logs.nameOf(t.path) == name }) {
		c.logs.removeDir(name)
	}
	c.tracker.renaming.Unlock()
	c.measure(name)
}
