package uploads

import (
	"context"
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

// A copy stays whole while a run uses it, and after that while its world may run again and the host
// has its logs. Then only its results stay (results.go). An archive stays within cacheTime and
// cacheBytes. On a disk that is nearly full, archives and uploaded files go earlier: see makeRoom.

const (
	// sweepInterval is how often the agent syncs new copies, and deletes old copies and archives.
	sweepInterval = 10 * time.Second
	// The cache keeps an archive for cacheTime. Beyond cacheBytes it drops the oldest archives.
	cacheBytes = 1 << 30
	cacheTime  = 24 * time.Hour
	// makeRoom tries to keep a twentieth of the disk free, but at most mostReserve bytes.
	mostReserve = 1 << 30
	// shortageTime is the longest time for which a host refuses ranks because an upload did not fit.
	// Smaller jobs may still fit.
	shortageTime = time.Minute
)

// Only entries with these names are deleted.
var (
	copyName    = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?s)^.*\.(\d{1,20})\.[0-9a-f]{16}$`) })
	archiveName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[0-9a-f]{64}$`) })
)

// Clean sweeps until ctx ends.
func (s *Store) Clean(ctx context.Context, ask logs.AskFates) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(sweepInterval):
			s.learnFates(ctx, ask)
			s.sweep()
		}
	}
}

// sweep deletes and prunes copies, bounds the cache, and syncs new copies.
func (s *Store) sweep() {
	for _, dir := range s.uploadDirs() {
		unsynced := s.sweepCopies(dir)
		s.trimCache(dir)
		s.makeRoom(dir, 0)
		s.syncCopies(dir, unsynced)
	}
}

// sweepCopies deletes or prunes the unused copies that are no longer needed. It returns the
// remaining copies of this boot that still need a sync.
func (s *Store) sweepCopies(dir string) (unsynced []storedCopy) {
	for _, c := range s.copiesIn(dir) {
		fate := s.fates[c.dir]
		hasLogs := !c.logsChanged.IsZero()
		// The cluster cannot be asked about a copy of v1.6.0, or under `muster run`.
		goesWithLogs := c.Origin.Created == 0 || s.cfg.State.Path() == ""
		changed := false
		switch {
		case !c.complete || logs.HasExpired(fate, s.cluster) || (goesWithLogs && !hasLogs):
			changed = s.deleteUnused(c)
		case !hasLogs || fate.GetKind() == musterv1.LogFates_KIND_PAST:
			changed = s.prune(c)
		}
		if !changed && c.complete && !c.Synced && c.Boot == s.machine.Boot() {
			unsynced = append(unsynced, c)
		}
	}
	return unsynced
}

// trimCache deletes the archives that exceed cacheBytes or cacheTime. The newest one may have any
// size.
func (s *Store) trimCache(dir string) {
	var total int64 // of this archive and all newer ones
	for _, one := range slices.Backward(s.archivesIn(dir)) {
		total += one.bytes
		if total > max(cacheBytes, one.bytes) || time.Since(one.fetched) > cacheTime {
			s.deleteArchive(one.path)
		}
	}
}

// storedCopy is a copy on the disk.
type storedCopy struct {
	copyNote
	dir        string
	generation uint64
	complete   bool
	// noteWritten is when copy.json was written. logsChanged is when the world's log directory last
	// changed, as it does at each start and at the world's end; zero if the logs have gone.
	noteWritten, logsChanged time.Time
}

func (c storedCopy) lastUse() time.Time {
	if c.logsChanged.After(c.noteWritten) {
		return c.logsChanged
	}
	return c.noteWritten
}

// copiesIn returns the copies in a directory, the least recently used first.
func (s *Store) copiesIn(dir string) (all []storedCopy) {
	names, _ := s.machine.ReadDir(dir) // there may be none
	for _, name := range names {
		parts := copyName().FindStringSubmatch(name)
		if parts == nil {
			continue
		}
		c := storedCopy{dir: filepath.Join(dir, name), noteWritten: s.modified(filepath.Join(dir, name, copyNoteFile))}
		c.generation, _ = strconv.ParseUint(parts[1], 10, 64)
		c.copyNote, c.complete = s.readNote(c.dir)
		if store, ok := s.cfg.Output.(logs.Store); ok && c.complete {
			c.logsChanged = store.Changed(c.Logs)
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b storedCopy) int { return a.lastUse().Compare(b.lastUse()) })
	return all
}

// withCopy calls do under the lock of a copy, unless the lock is taken or the copy has been
// replaced since it was listed.
func (s *Store) withCopy(c storedCopy, do func()) {
	if unlock, _ := s.locks.try(c.dir); unlock != nil {
		defer unlock()
		if s.modified(filepath.Join(c.dir, copyNoteFile)).Equal(c.noteWritten) {
			do()
		}
	}
}

// withUnused is withCopy, unless a run needs the copy.
func (s *Store) withUnused(c storedCopy, do func()) {
	s.withCopy(c, func() {
		if s.isUsed(c.generation) {
			return
		}
		if store, ok := s.cfg.Output.(logs.Store); ok && c.complete && !store.Changed(c.Logs).Equal(c.logsChanged) {
			return // a whole run has passed since the listing
		}
		do()
	})
}

// deleteUnused deletes a copy unless a run needs it.
func (s *Store) deleteUnused(c storedCopy) (deleted bool) {
	s.withUnused(c, func() {
		err := s.deleteCopy(c.dir)
		deleted = err == nil
		if !deleted {
			s.cfg.Logger.Debug("deleting the copy of an upload failed", "directory", c.dir, "error", err)
		}
	})
	return deleted
}

// syncCopies lets copies survive a crash of the machine. One sync serves all their files.
func (s *Store) syncCopies(dir string, copies []storedCopy) {
	if len(copies) == 0 || s.cfg.State.Path() == "" {
		return
	}
	if err := s.machine.Sync(dir); err != nil {
		return
	}
	for _, c := range copies {
		c.Synced = true
		s.withCopy(c, func() { _ = s.writeNote(c.dir, c.copyNote, machine.Durable) }) // the next sweep tries again
	}
}

// cachedArchive is a file of the cache.
type cachedArchive struct {
	path    string
	bytes   int64
	fetched time.Time
}

// archivesIn returns the archives below a directory, the oldest first.
func (s *Store) archivesIn(dir string) (all []cachedArchive) {
	names, _ := s.machine.ReadDir(filepath.Join(dir, archivesDir)) // there may be none
	for _, name := range names {
		path := filepath.Join(dir, archivesDir, name)
		if stamp, err := s.machine.Stat(path); err == nil && archiveName().MatchString(name) {
			all = append(all, cachedArchive{path, stamp.Size, time.Unix(0, stamp.Modified)})
		}
	}
	slices.SortFunc(all, func(a, b cachedArchive) int { return a.fetched.Compare(b.fetched) })
	return all
}

// freeBytes returns the free space of a directory, and how much of it should stay free.
func (s *Store) freeBytes(dir string) (free, reserve uint64) {
	if free, total := s.machine.Space(dir); total.Bytes > 0 {
		return uint64(free.Bytes), uint64(min(total.Bytes/20, mostReserve))
	}
	return math.MaxUint64, 0 // unknown space counts as unlimited
}

// makeRoom deletes archives, and then prunes the oldest unused copies, until the given bytes and
// the reserve are free. A copy stays whole for logs.NewestGrace, since its world may be restarting.
func (s *Store) makeRoom(dir string, bytes uint64) {
	isShort := func() bool {
		free, reserve := s.freeBytes(dir)
		return free < bytes+reserve
	}
	if !isShort() {
		return
	}
	for _, one := range s.archivesIn(dir) {
		if isShort() {
			s.deleteArchive(one.path)
		}
	}
	for _, c := range s.copiesIn(dir) {
		isOld := time.Since(c.lastUse()) > logs.NewestGrace
		if !isOld || !isShort() {
			continue
		}
		if !c.complete {
			s.deleteUnused(c)
		} else if s.prune(c) {
			s.cfg.Logger.Warn("deleted the uploaded files of a job early, since the disk is nearly full", "directory", c.dir)
		}
	}
}

// needSpace makes room for the given bytes in dir, and returns ENOSPC if they still do not fit.
// Filling the disk to find that out would harm the programs that run.
func (s *Store) needSpace(dir string, bytes uint64) error {
	s.makeRoom(dir, bytes)
	if free, _ := s.freeBytes(dir); free < bytes {
		return syscall.ENOSPC
	}
	return nil
}

// shortage is the last upload that did not fit.
type shortage struct {
	dir   string
	bytes uint64
	err   error
	at    time.Time
}

func (s *Store) noteShortage(dir string, upload *musterv1.Archive, err error) {
	need := upload.GetBytes() + upload.GetUnpackedBytes()
	if free, _ := s.freeBytes(dir); free >= need {
		need = math.MaxUint64 // inodes or a quota have run out, so the free space proves nothing
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.short = shortage{dir, need, err, time.Now()}
}

// Probe returns an error while the last failed upload still does not fit, for at most shortageTime.
// A small test write would pass, and the world would return to this host at once.
func (s *Store) Probe() error {
	s.mu.Lock()
	short := s.short
	s.mu.Unlock()
	if short.err == nil || time.Since(short.at) > shortageTime {
		return nil
	}
	if free, _ := s.freeBytes(short.dir); free >= short.bytes {
		return nil
	}
	return short.err
}

// modified returns when a path was last written; the zero time if it is missing.
func (s *Store) modified(path string) time.Time {
	stamp, err := s.machine.Stat(path)
	if err != nil {
		return time.Time{}
	}
	return time.Unix(0, stamp.Modified)
}
