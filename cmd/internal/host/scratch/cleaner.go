package scratch

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

// unknownRetention is how long files outlast a world of which the cluster has no trace. The cluster
// may yet be restored. A time limit is needed, since no limit on space applies here.
const unknownRetention = 7 * 24 * time.Hour

// cleaner is the state of Store.Clean. A key names the files of one world: see doc.go. The fate of
// a world is the cluster's answer about it: kept, gone or unknown.
type cleaner struct {
	*Store
	ask    logs.AskFates
	isUsed func(generation uint64) bool
	// settled are the keys whose fate cannot change until the cluster drops a world, or is restored.
	settled map[string]bool
	last    *musterv1.LogFates
	unknown map[string]time.Time // since when the cluster has not known each key's world
}

// Clean deletes the files of worlds that have gone, until ctx ends. isUsed reports whether a
// program of a world still runs here.
func (s *Store) Clean(ctx context.Context, ask logs.AskFates, isUsed func(generation uint64) bool) {
	if s == nil {
		return
	}
	c := cleaner{Store: s, ask: ask, isUsed: isUsed, settled: map[string]bool{}, unknown: map[string]time.Time{}}
	asked := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(logs.FatesPause(asked)):
			asked = c.round(ctx)
		}
	}
}

// round queries and applies the fates of the worlds that are not settled, and returns their number.
func (c *cleaner) round(ctx context.Context) (asked int) {
	keys := c.keys()
	if len(keys) == 0 {
		return 0
	}
	current, err := c.ask(ctx, nil) // an empty query shows whether a restore or a drop has happened
	if err != nil {
		return 0
	}
	if current.GetEpoch() != c.last.GetEpoch() || current.GetLastDropped() != c.last.GetLastDropped() {
		clear(c.settled)
	}
	c.last = current
	keys = slices.DeleteFunc(keys, func(key string) bool { return c.settled[key] })
	for batch := range slices.Chunk(keys, bounds.MaxFates) {
		var worlds []*musterv1.LogFatesQuery_World
		for _, key := range batch {
			worlds = append(worlds, worldOf(key))
		}
		answer, err := c.ask(ctx, worlds)
		if err != nil {
			break
		}
		for i, key := range batch {
			c.applyFate(ctx, key, worlds[i], answer.GetFates()[i].GetKind())
		}
	}
	return len(keys)
}

// applyFate deletes the files of a world that has gone, in the background. If a program of that
// world still runs here, the files stay, and the next round asks again.
func (c *cleaner) applyFate(
	ctx context.Context, key string, world *musterv1.LogFatesQuery_World, fate musterv1.LogFates_Kind,
) {
	kept := c.keeps(key, fate)
	isGarbage := !kept && !c.isUsed(world.Generation)
	c.settled[key] = kept || isGarbage
	if isGarbage && ctx.Err() == nil {
		c.state.Aside(filepath.Join(c.dir, key), statedir.RemovalTimeout, func() { c.remove(key) })
	}
}

// keeps reports whether the files of a world stay, given its fate.
func (c *cleaner) keeps(key string, fate musterv1.LogFates_Kind) bool {
	since := cmp.Or(c.unknown[key], time.Now())
	if fate == musterv1.LogFates_KIND_UNSPECIFIED && time.Since(since) < unknownRetention {
		c.unknown[key] = since
		return true
	}
	delete(c.unknown, key)
	return fate == musterv1.LogFates_KIND_KEPT
}

// worldOf parses the world in a key. It returns nil if the key is malformed.
func worldOf(key string) *musterv1.LogFatesQuery_World {
	w := &musterv1.LogFatesQuery_World{}
	if _, err := fmt.Sscan(strings.ReplaceAll(key, ".", " "), &w.Generation, &w.Created, &w.ClusterId); err != nil {
		return nil
	}
	return w
}

func (s *Store) keys() (keys []string) {
	entries, _ := os.ReadDir(s.dir) // there may be none
	for _, e := range entries {
		key := strings.TrimSuffix(e.Name(), shmSuffix)
		if worldOf(key) != nil {
			keys = append(keys, key)
		}
	}
	return slices.Compact(keys)
}

// tempOf returns the TMPDIR of a world, and locks its parent. The result is empty if the world has
// none, or if the parent no longer belongs to the agent.
func (s *Store) tempOf(key string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if dir, err := os.Readlink(filepath.Join(s.dir, key)); err == nil && s.lockParent(filepath.Dir(dir)) == nil {
		return dir
	}
	return ""
}

// remove deletes the files of a world. After an error its link stays for another try.
func (s *Store) remove(key string) {
	link := filepath.Join(s.dir, key)
	keeper.RemoveShm(link + shmSuffix)
	_ = os.Remove(link + shmSuffix)
	temp := s.tempOf(key)
	err := machine.RemoveTree(temp)
	if temp != "" {
		err = cmp.Or(err, machine.RemoveTree(filepath.Join(filepath.Dir(temp), key))) // the world's stored script
	}
	if err != nil {
		s.log.Debug("deleting the TMPDIR of a world failed", "error", err)
		return
	}
	_ = os.Remove(link)
}

// Hold locks the parents of existing TMPDIRs against cleaners of /tmp. release unlocks them, and
// deletes the empty directories, since no agent may follow. Call it after all programs have ended.
func (s *Store) Hold() (release func()) {
	if s == nil {
		return func() {}
	}
	go func() {
		for _, key := range s.keys() {
			s.tempOf(key) // called only to lock the parent
		}
	}()
	return func() { s.state.Aside(s.dir, 0, s.release) } // in the background, without waiting
}

func (s *Store) release() {
	for _, key := range s.keys() {
		_ = syscall.Rmdir(s.tempOf(key))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for path, parent := range s.parents {
		_ = syscall.Rmdir(path)
		_ = parent.Close()
	}
	clear(s.parents)
}
