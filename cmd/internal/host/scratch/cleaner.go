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

// unknownRetention is how long files outlast a world of which the cluster has no trace. Its state
// may be restored yet. Unlike for logs, no bound on space would ever take them.
const unknownRetention = 7 * 24 * time.Hour

// cleaner is the state of Store.Clean.
type cleaner struct {
	*Store
	ask    logs.AskFates
	isUsed func(generation uint64) bool
	// settled are the keys whose fate cannot change until the cluster drops a world, or is restored.
	settled map[string]bool
	last    *musterv1.LogFates
	unknown map[string]time.Time // since when, by key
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
	now, err := c.ask(ctx, nil)
	if err != nil {
		return 0
	}
	if now.GetEpoch() != c.last.GetEpoch() || now.GetLastDropped() != c.last.GetLastDropped() {
		clear(c.settled)
	}
	c.last = now
	keys = slices.DeleteFunc(keys, func(key string) bool { return c.settled[key] })
	for some := range slices.Chunk(keys, bounds.MaxFates) {
		var worlds []*musterv1.LogFatesQuery_World
		for _, key := range some {
			worlds = append(worlds, worldOf(key))
		}
		answer, err := c.ask(ctx, worlds)
		if err != nil {
			break
		}
		for i, key := range some {
			c.applyFate(ctx, key, worlds[i], answer.GetFates()[i].GetKind())
		}
	}
	return len(keys)
}

// applyFate deletes the files of a world unless they stay. If a program of such a world still runs
// here, its key remains unsettled for the next round.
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

// worldOf returns nil for a name that is no key.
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
		err = cmp.Or(err, machine.RemoveTree(filepath.Join(filepath.Dir(temp), key))) // see ScriptDir
	}
	if err != nil {
		s.log.Debug("deleting the TMPDIR of a world failed", "error", err)
		return
	}
	_ = os.Remove(link)
}

// Hold locks the directories of earlier agents. Its result unlocks all, and deletes the empty ones,
// since no agent may follow. No program must run by then.
func (s *Store) Hold() (release func()) {
	if s == nil {
		return func() {}
	}
	go func() {
		for _, key := range s.keys() {
			s.tempOf(key)
		}
	}()
	return func() { s.state.Aside(s.dir, 0, s.release) }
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
