package uploads

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

// The results of a copy are the files that its programs have created or changed. They exist nowhere
// else, so they stay until the cluster proves that their job was deleted or has left the history.
// The other files are pruned when the world cannot run again, or when the disk needs their space.

// maxTick is the coarsest resolution of the times of a file system.
const maxTick = 2 * time.Second

// nextTick returns a time of a copy's file system that is later than all its files, and not later
// than any that a program will write. The clock of a file system moves in steps of milliseconds.
func (s *Store) nextTick(dir string) (unixNs int64) {
	probe := filepath.Join(dir, "clock")
	defer func() { _ = s.machine.Unlink(probe) }()
	now := func() int64 {
		_ = s.machine.WriteFile(probe, nil, machine.Unsynced) // after an error all files count as results
		stamp, _ := s.machine.Stat(probe)
		return stamp.Changed
	}
	last, began := now(), time.Now()
	for last != 0 && time.Since(began) < maxTick {
		if next := now(); next != last {
			return next
		}
		time.Sleep(time.Millisecond)
	}
	return last
}

// prune deletes all but the results of an unused copy, or the whole copy if it has none. It reports
// whether it has changed the copy.
func (s *Store) prune(c storedCopy) (changed bool) {
	if c.Pruned || c.Unpacked == 0 || s.isUsed(c.generation) { // without that time, any file may be a result
		return false
	}
	if !s.machine.HasChanges(filepath.Join(c.dir, filesDir), c.Unpacked) {
		return s.deleteUnused(c)
	}
	s.withUnused(c, func() {
		c.Pruned = true
		// The note comes first, so that no program starts in half a copy. A full disk may refuse
		// it.
		if s.writeNote(c.dir, c.copyNote, machine.Durable) == nil {
			s.machine.RemoveUnchanged(filepath.Join(c.dir, filesDir), c.Unpacked)
			changed = true
		}
	})
	return changed
}

// setResultsAside gives a pruned copy another name, since its world needs a whole one again.
func (s *Store) setResultsAside(dir string) error {
	stem := dir[:strings.LastIndexByte(dir, '.')]
	return s.machine.Rename(dir, fmt.Sprintf("%s.%016x", stem, rand.Uint64()))
}

// learnFates asks the leader about the worlds of the copies whose fate may have changed.
func (s *Store) learnFates(ctx context.Context, ask logs.AskFates) {
	copies := slices.DeleteFunc(s.allCopies(), func(c storedCopy) bool { return c.Origin.Created == 0 })
	if len(copies) == 0 {
		return
	}
	cluster, err := ask(ctx, nil)
	if err != nil {
		return
	}
	fates := map[string]*musterv1.LogFates_Fate{}
	undecided := slices.DeleteFunc(copies, func(c storedCopy) bool {
		fate := s.fates[c.dir]
		isOutdated := fate.GetKind() == musterv1.LogFates_KIND_KEPT && cluster.LastDropped != s.cluster.GetLastDropped()
		if fate != nil && !isOutdated && cluster.Epoch == s.cluster.GetEpoch() { // a restore can bring a world back
			fates[c.dir] = fate
		}
		return fates[c.dir] != nil
	})
	for batch := range slices.Chunk(undecided, bounds.MaxFates) {
		var worlds []*musterv1.LogFatesQuery_World
		for _, c := range batch {
			worlds = append(worlds, c.Origin.WorldOf(c.Logs))
		}
		answer, err := ask(ctx, worlds)
		if err != nil || answer.Epoch != cluster.Epoch {
			break
		}
		for i, c := range batch {
			fates[c.dir] = answer.Fates[i]
		}
	}
	s.fates, s.cluster = fates, cluster
}

func (s *Store) allCopies() (all []storedCopy) {
	for _, dir := range s.uploadDirs() {
		all = append(all, s.copiesIn(dir)...)
	}
	return all
}

// Results lists the copies that a query asks for, if they have results.
func (s *Store) Results(q *musterv1.KeptFilesQuery) (kept []*musterv1.KeptFiles) {
	for _, c := range s.allCopies() {
		files, world := filepath.Join(c.dir, filesDir), filepath.Dir(c.Logs)
		isAsked := c.Origin.Matches(q, c.Logs) && cmp.Or(q.World, world) == world
		if isAsked && len(kept) < bounds.MaxResults && s.machine.HasChanges(files, c.Unpacked) {
			kept = append(kept, &musterv1.KeptFiles{World: world, Generation: c.generation, Directory: files})
		}
	}
	return bounds.FirstKept(q, kept)
}
