package logs

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
	"muster/transport/client"
)

// The fate of a world is the leader's answer on what has become of it:
//
//	fate     consequence
//	KEPT     its logs stay; the host asks again when LogFates.last_dropped has changed
//	PAST     its logs go when its job leaves the history
//	DROPPED  its logs go once their retention has passed
//	GONE     its logs go at once
//
// A round begins with a query without worlds, which returns the cluster's epoch and the limit of
// the retention. A new epoch voids all fates. Logs do not expire if the cluster has no evidence of
// their world, or if their createdFile has no number. The bound still applies to them.

const (
	// The pause between two rounds grows with the number of worlds queried, which bounds the load on
	// the leader.
	fatesInterval, fatesPausePerWorld, longestFatesPause = 5 * time.Second, 10 * time.Millisecond, time.Minute
	// fatesTimeout bounds the wait for one answer, during which no output is sent to the servers.
	fatesTimeout = 5 * time.Second
)

// AskFates queries the leader for the fates of worlds.
type AskFates func(context.Context, []*musterv1.LogFatesQuery_World) (*musterv1.LogFates, error)

// Fates returns an AskFates that is safe for concurrent use.
func (k *Tracker) Fates(m *client.Member) AskFates {
	return func(ctx context.Context, worlds []*musterv1.LogFatesQuery_World) (*musterv1.LogFates, error) {
		k.sending.Lock()
		defer k.sending.Unlock()
		ctx, cancel := context.WithTimeout(ctx, fatesTimeout)
		defer cancel()
		return m.LogFates(ctx, worlds)
	}
}

// FatesPause returns the pause after a round of questions about some worlds.
func FatesPause(worlds int) time.Duration {
	return min(fatesInterval+time.Duration(worlds)*fatesPausePerWorld, longestFatesPause)
}

// followFates deletes the logs of worlds that were deleted, or whose retention has passed, until
// ctx ends. The host polls and keeps no answer on disk, so it misses nothing while it is down.
func (c *Cleaner) followFates(ctx context.Context, m *client.Member) {
	asked := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(FatesPause(asked)):
			asked = c.expire(ctx, c.tracker.Fates(m))
		}
	}
}

// expire is one round of followFates. It returns the number of worlds that it has asked about.
func (c *Cleaner) expire(ctx context.Context, ask AskFates) (asked int) {
	if !c.hasFates() {
		return 0
	}
	cluster, err := ask(ctx, nil)
	if err != nil {
		return 0
	}
	queries := c.undecided(cluster)
	for names := range slices.Chunk(slices.Collect(maps.Keys(queries)), bounds.MaxFates) {
		var worlds []*musterv1.LogFatesQuery_World
		for _, name := range names {
			worlds = append(worlds, queries[name])
		}
		answer, err := ask(ctx, worlds)
		if err != nil || answer.GetEpoch() != cluster.GetEpoch() {
			return len(queries)
		}
		c.decide(names, worlds, answer)
	}
	for name, created := range c.expired(cluster) {
		if ctx.Err() == nil {
			c.deleteWorld(name, created)
		}
	}
	return len(queries)
}

// hasFates reports whether the leader can know the fate of any directory.
func (c *Cleaner) hasFates() bool {
	c.indexing.Lock()
	defer c.indexing.Unlock()
	for _, d := range c.dirs {
		if d.origin.Created != 0 {
			return true
		}
	}
	return false
}

// undecided returns the worlds whose fate may have changed, by the names of their directories.
func (c *Cleaner) undecided(cluster *musterv1.LogFates) map[string]*musterv1.LogFatesQuery_World {
	c.indexing.Lock()
	defer c.indexing.Unlock()
	queries := map[string]*musterv1.LogFatesQuery_World{}
	for name, d := range c.dirs {
		if c.epoch != cluster.GetEpoch() { // a restore can bring a world back
			d.fate = nil
		}
		isOutdated := d.fate.GetKind() == musterv1.LogFates_KIND_KEPT && d.askedAt != cluster.GetLastDropped()
		if d.origin.Created != 0 && (d.fate == nil || isOutdated) {
			queries[name] = d.origin.WorldOf(name)
		}
	}
	c.epoch = cluster.GetEpoch()
	return queries
}

// decide stores the fates of an answer. names, worlds and the fates have the same order.
func (c *Cleaner) decide(names []string, worlds []*musterv1.LogFatesQuery_World, answer *musterv1.LogFates) {
	c.indexing.Lock()
	defer c.indexing.Unlock()
	for i, name := range names {
		if d := c.dirs[name]; d != nil && d.origin.Created == worlds[i].GetCreated() {
			d.fate, d.askedAt = answer.GetFates()[i], answer.GetLastDropped()
		}
	}
}

// expired maps the name of each directory that can be deleted to the number in its createdFile.
func (c *Cleaner) expired(cluster *musterv1.LogFates) map[string]uint64 {
	c.indexing.Lock()
	defer c.indexing.Unlock()
	expired := map[string]uint64{}
	for name, d := range c.dirs {
		if HasExpired(d.fate, cluster) {
			expired[name] = d.origin.Created
		}
	}
	return expired
}

// HasExpired reports whether the files of a world can be deleted. cluster is the latest answer to
// any query. fate may be nil.
func HasExpired(fate *musterv1.LogFates_Fate, cluster *musterv1.LogFates) bool {
	switch fate.GetKind() {
	case musterv1.LogFates_KIND_GONE:
		return true
	case musterv1.LogFates_KIND_DROPPED:
		return fate.EndedByNs < cluster.GetExpiredBeforeNs()
	case musterv1.LogFates_KIND_PAST: // a leader of v1.6.0 sends no limit
		return cluster.GetPastBeforeNs() != 0 && fate.EndedByNs < cluster.PastBeforeNs
	}
	return false
}

// deleteWorld deletes the directory of a generation. Logs in use are left for the next round.
func (c *Cleaner) deleteWorld(name string, created uint64) {
	c.indexing.Lock()
	defer c.indexing.Unlock()
	d := c.measure(name)
	if d == nil || d.origin.Created != created {
		return
	}
	inUse := false
	for _, r := range d.runs {
		err := c.deleteRun(name, r, nil)
		inUse = inUse || errors.Is(err, errLogInUse)
	}
	c.measure(name)
	c.deleteIfEmpty(name)
	d = c.dirs[name]
	hasRunsLeft := d != nil && d.origin.Created == created && len(d.runs) > 0
	if hasRunsLeft && !inUse {
		c.log.Warn("the logs of a world that is gone cannot be deleted: delete them by hand",
			"directory", filepath.Join(c.logs.Dir, name))
		d.fate = &musterv1.LogFates_Fate{} // so that the next round does not try again
	}
}
