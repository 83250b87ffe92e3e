package logs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
)

// The log directory may hold files of other programs. So the cleaner considers only regular files
// that match these patterns, in the directory of a generation. It follows no links.
var (
	// generationName captures the generation and the id of the cluster.
	generationName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^([1-9]\d{0,18})(?:\.([0-9a-f]{16}))?$`) })
	// runFileName captures the rank and the serial, as in 3.log, 3.2.log or 3.2.log.1.times.
	runFileName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(0|[1-9]\d{0,8})(?:\.([1-9]\d{0,8}))?\.log(?:\.[01])?(?:\.times|\.series)?$`)
	})
	noteFileName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(` + endedFile + `|` + createdFile + `|\d+\` + runsSuffix + `)$`)
	})
)

var errLogInUse = errors.New("the log is in use")

// usage is space on a disk.
type usage struct{ bytes, files int64 }

func usageOf(info fs.FileInfo) usage { return usage{info.Sys().(*syscall.Stat_t).Blocks * 512, 1} }

func (u usage) plus(v usage) usage  { return usage{u.bytes + v.bytes, u.files + v.files} }
func (u usage) minus(v usage) usage { return usage{u.bytes - v.bytes, u.files - v.files} }
func (u usage) within(v usage) bool { return u.bytes <= v.bytes && u.files <= v.files }

// storedRun is the files of one run.
type storedRun struct {
	rank, serial uint32 // serial is 0 for the latest run of the rank
	used         usage
	modified     time.Time
}

func (r storedRun) isLatest() bool { return r.serial == 0 }

func (r storedRun) name() string {
	if r.isLatest() {
		return logName(r.rank)
	}
	return earlierLog(logName(r.rank), r.serial)
}

// storedDir is the directory of a generation. Its name is WORLD/GENERATION.CLUSTER.
type storedDir struct {
	runs   []storedRun
	notes  usage // of the directory itself, and the files that belong to no run
	origin Origin

	fate    *musterv1.LogFates_Fate // nil until the leader was asked
	askedAt uint64                  // LogFates.last_dropped of that answer
}

// mayRunAgain reports whether the cluster keeps the world, or has yet to be asked about it.
func (d *storedDir) mayRunAgain() bool {
	return d.origin.Created != 0 && (d.fate == nil || d.fate.GetKind() == musterv1.LogFates_KIND_KEPT)
}

func (d *storedDir) used() (sum usage) {
	if d == nil {
		return sum
	}
	for _, r := range d.runs {
		sum = sum.plus(r.used)
	}
	return sum.plus(d.notes)
}

// nameOf returns the name of the directory that has a log.
func (l Store) nameOf(log string) string {
	name, _ := filepath.Rel(l.Dir, filepath.Dir(log))
	return name
}

// isGeneration reports whether name is GENERATION.CLUSTER. Release 5adcc2c used the number alone,
// which is accepted only if no other program shares Dir.
func (l Store) isGeneration(name string) bool {
	parts := generationName().FindStringSubmatch(name)
	return parts != nil && (parts[2] != "" || l.private)
}

// generations returns the names of all directories of generations.
func (l Store) generations(yield func(name string) bool) {
	worlds, _ := os.ReadDir(l.Dir) // there may be none
	for _, world := range worlds {
		if !world.IsDir() || l.checkName(world.Name()) != nil {
			continue
		}
		entries, _ := os.ReadDir(filepath.Join(l.Dir, world.Name()))
		for _, e := range entries {
			if e.IsDir() && l.isGeneration(e.Name()) && !yield(filepath.Join(world.Name(), e.Name())) {
				return
			}
		}
	}
}

// openDir opens a directory below Dir. If one of its parts is swapped for a link meanwhile, that
// still cannot lead out of Dir.
func (l Store) openDir(name string) (*os.Root, error) {
	top, err := os.OpenRoot(l.Dir)
	if err != nil {
		return nil, err
	}
	defer top.Close()
	for dir := name; dir != "."; dir = filepath.Dir(dir) {
		if info, err := top.Lstat(dir); err != nil || !info.IsDir() {
			return nil, fs.ErrNotExist
		}
	}
	return top.OpenRoot(name)
}

// regularFiles returns a directory itself, and the regular files in it.
func regularFiles(dir *os.Root) (self fs.FileInfo, files []fs.FileInfo, err error) {
	f, err := dir.Open(".")
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	self, err = f.Stat()
	if err != nil {
		return nil, nil, err
	}
	names, err := f.Readdirnames(0)
	for _, name := range names {
		if info, err := dir.Lstat(name); err == nil && info.Mode().IsRegular() {
			files = append(files, info)
		}
	}
	return self, files, err
}

// measure reads the directory of a generation; nil if there is none that it can read.
func (l Store) measure(name string) *storedDir {
	if !l.isGeneration(filepath.Base(name)) {
		return nil
	}
	dir, err := l.openDir(name)
	if err != nil {
		return nil
	}
	defer dir.Close()
	self, files, err := regularFiles(dir)
	if err != nil {
		return nil
	}
	d := &storedDir{notes: usageOf(self)}
	for _, info := range files {
		if noteFileName().MatchString(info.Name()) {
			d.notes = d.notes.plus(usageOf(info))
		}
		if info.Name() == createdFile {
			d.origin = readCreated(filepath.Join(l.Dir, name, createdFile))
		}
	}
	d.runs = runsOf(files)
	return d
}

// runsOf groups the files of a generation by run. It ignores those that belong to no run.
func runsOf(files []fs.FileInfo) (runs []storedRun) {
	type runID struct{ rank, serial uint64 }
	index := map[runID]int{}
	for _, info := range files {
		parts := runFileName().FindStringSubmatch(info.Name())
		if parts == nil {
			continue
		}
		rank, _ := strconv.ParseUint(parts[1], 10, 32)
		serial, _ := strconv.ParseUint(parts[2], 10, 32) // 0 if the name has none
		id := runID{rank, serial}
		if _, known := index[id]; !known {
			index[id] = len(runs)
			runs = append(runs, storedRun{rank: uint32(rank), serial: uint32(serial)})
		}
		r := &runs[index[id]]
		r.used = r.used.plus(usageOf(info))
		if info.ModTime().After(r.modified) {
			r.modified = info.ModTime()
		}
	}
	return runs
}

// unlinkRun deletes the files of a run, unless one has changed since it was measured, is locked by
// a keeper, or is in open. Freeing their blocks can be slow, so the files stay open until the
// caller calls release. release is never nil.
func (l Store) unlinkRun(name string, r storedRun, open map[fileID]bool) (release func(), err error) {
	dir, err := l.openDir(name)
	if err != nil {
		return func() {}, err
	}
	defer dir.Close()
	files, names, err := openUnused(dir, r, open)
	closeFiles := func() {
		for _, f := range files {
			_ = f.Close()
		}
	}
	if err != nil {
		return closeFiles, err
	}
	if len(names) == 0 {
		return closeFiles, fs.ErrNotExist
	}
	log := filepath.Join(l.Dir, name, logName(r.rank))
	serial := r.serial
	if r.isLatest() {
		serial = serialOf(log)
	}
	release = closeFiles
	if err := noteDeleted(log, serial); err != nil {
		// The disk may lack an inode, so try again after the files have freed theirs.
		release = func() {
			closeFiles()
			_ = noteDeleted(log, serial)
		}
	}
	for _, file := range names {
		err = errors.Join(err, dir.Remove(file))
	}
	return release, err
}

// openUnused opens the files of a run, and fails at the first one that is in use. The caller must
// close the files, also after an error.
func openUnused(dir *os.Root, r storedRun, open map[fileID]bool) (files []*os.File, names []string, err error) {
	first, older := keeper.FirstLog(r.name()), keeper.RotatedLog(r.name())
	for _, name := range []string{
		first, keeper.TimesOf(first), older, keeper.TimesOf(older), r.name(), keeper.TimesOf(r.name()), seriesOf(r.name()),
	} {
		info, err := dir.Lstat(name)
		if err != nil || !info.Mode().IsRegular() {
			continue
		}
		f, err := dir.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			return files, names, err
		}
		files = append(files, f)
		names = append(names, name)
		if info.ModTime().After(r.modified) || keeper.IsWritten(f) || open[idOf(info)] {
			return files, names, errLogInUse
		}
	}
	return files, names, nil
}

// removeDir deletes the directory of a generation that has no runs, and that of its world if that
// is empty then. Directories with the files of others stay.
func (l Store) removeDir(name string) {
	dir, err := l.openDir(name)
	if err != nil {
		return
	}
	defer dir.Close()
	_, files, err := regularFiles(dir)
	if err != nil || slices.ContainsFunc(files, func(f fs.FileInfo) bool { return runFileName().MatchString(f.Name()) }) {
		return
	}
	for _, info := range files {
		if noteFileName().MatchString(info.Name()) {
			_ = dir.Remove(info.Name())
		}
	}
	worldName, generation := filepath.Dir(name), filepath.Base(name)
	world, err := l.openDir(worldName)
	if err != nil {
		return
	}
	defer world.Close()
	_ = world.Remove(generation)
	latest, _ := lastBytesOf(filepath.Join(l.Dir, worldName, latestFile), maxLatestBytes)
	if string(latest) == generation {
		_ = world.Remove(latestFile)
	}
	_ = syscall.Rmdir(filepath.Join(l.Dir, worldName))
}

// Changed returns when the directory of a generation last changed. It returns the zero time if the
// directory is gone, and the current time after any other error.
func (l Store) Changed(name string) time.Time {
	info, err := os.Lstat(filepath.Join(l.Dir, name))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return time.Time{}
	case err != nil:
		return time.Now()
	}
	return info.ModTime()
}
