package logs

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"
)

// When the logs exceed their bound, whole runs are deleted in the order of their last writes. A run
// stays while it is written, or while the servers lack its end. A routine round also spares the
// runs within NewestGrace, and an urgent one does not. So the logs can remain above the bound.

// trim deletes the oldest runs until the logs are a tenth below a bound, so that the next run need
// not trim again.
func (c *Cleaner) trim(ctx context.Context, bound usage, urgent bool) (deleted bool) {
	var all []candidate
	for name, d := range c.dirs {
		for _, r := range d.runs {
			all = append(all, candidate{name, r})
		}
		c.deleteIfEmpty(name)
	}
	slices.SortFunc(all, func(a, b candidate) int { return a.modified.Compare(b.modified) })
	if !urgent {
		all = c.withoutNewest(all)
	}
	open := filesOfKeepers()
	goal := bound.minus(usage{bound.bytes / 10, bound.files / 10})
	before := c.used
	runs := 0
	for _, r := range all {
		if c.used.within(goal) || ctx.Err() != nil {
			break
		}
		d := c.dirs[r.dir]
		err := c.deleteRun(r.dir, r.storedRun, open)
		isGone := err == nil || errors.Is(err, fs.ErrNotExist)
		if d == nil || !isGone {
			continue
		}
		d.runs = slices.DeleteFunc(d.runs, func(other storedRun) bool { return other == r.storedRun })
		c.used = c.used.minus(r.used)
		runs++
		c.deleteIfEmpty(r.dir)
	}
	if runs > 0 {
		c.log.Info("deleted the oldest logs, since all exceeded their bound (--log-dir-bytes)",
			"runs", runs, "bytes", before.bytes-c.used.bytes)
	}
	return runs > 0
}

// candidate is a run that trim may delete.
type candidate struct {
	dir string
	storedRun
}

// withoutNewest removes the runs to spare from all, which is sorted oldest first. If the newest
// ended run is within NewestGrace, the last ended run of each rank in its directory is spared.
func (c *Cleaner) withoutNewest(all []candidate) []candidate {
	running := map[string]bool{}
	for _, t := range c.tracker.allTracked() {
		running[t.path] = running[t.path] || !t.ended.Load()
	}
	var newest string           // the directory with the newest ended run
	spared := map[uint32]bool{} // by rank
	for i, r := range slices.Backward(all) {
		if running[filepath.Join(c.logs.Dir, r.dir, r.name())] {
			continue
		}
		if newest == "" && time.Since(r.modified).Abs() >= NewestGrace {
			break
		}
		newest = cmp.Or(newest, r.dir)
		if r.dir == newest && !spared[r.rank] {
			spared[r.rank] = true
			all = slices.Delete(all, i, i+1)
		}
	}
	return all
}
