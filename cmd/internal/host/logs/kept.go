package logs

import (
	"context"
	"fmt"
	"path/filepath"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

// Kept lists the logs that a query asks for. c may be nil.
func (c *Cleaner) Kept(ctx context.Context, q *musterv1.KeptFilesQuery) (kept []*musterv1.KeptFiles) {
	if c == nil {
		return nil
	}
	c.indexing.Lock()
	defer c.indexing.Unlock()
	if c.scanned.ended.IsZero() {
		c.scan(ctx)
	}
	c.measureActive()
	for name, d := range c.dirs {
		if !d.origin.Matches(q, name) {
			continue
		}
		generation := d.origin.WorldOf(name).Generation
		for _, r := range d.runs {
			kept = append(kept, &musterv1.KeptFiles{
				World: filepath.Dir(name), Generation: generation, Rank: r.rank, Serial: r.serial, WrittenUnixMs: r.modified.UnixMilli(),
			})
		}
	}
	kept = bounds.FirstKept(q, kept)
	for _, log := range kept {
		if log.Serial == 0 { // the name of the latest run has no serial
			log.Serial = serialOf(c.logs.Path(log.World, fmt.Sprintf("%d.%s", log.Generation, q.ClusterId), log.Rank))
		}
	}
	return kept
}
