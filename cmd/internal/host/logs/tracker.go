package logs

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/series"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// rotationTimeout is how long a reader waits for a keeper to rotate a log.
const rotationTimeout = 500 * time.Millisecond

var errNoLogs = errors.New("its 'muster run' prints the output, and shares only its end, with --servers and without --secret-env")

// Output decides where the output of ranks goes.
type Output interface {
	// Open returns the log of a rank that is about to start, or the files that its program gets.
	Open(order *musterv1.SpawnOrder) (log string, files *keeper.Files, err error)
	// Started is called when the program of a rank runs. Until then, Open may be called again for it.
	Started(rank uint32)
	// LastLines are the last lines that the rank wrote. It is called when the rank has ended.
	LastLines(order *musterv1.SpawnOrder) string
	// Close is called when the ranks of a world have ended and no other one will start.
	Close(world string)
}

// Tracker follows the output of each run until the servers have its end, and reads it for them.
// Safe for concurrent use.
type Tracker struct {
	output    Output
	isRunning func(order uint64) bool

	sending  sync.Mutex  // held while tails are sent or fates are queried
	renaming sync.Mutex  // held while logs are set aside, opened or deleted
	storing  atomic.Bool // StoreSeries runs

	mu      sync.Mutex
	tracked map[uint64]*tracked // by spawn order
	touched map[string]bool     // directories in which a run has started or ended, for the Cleaner
}

// NewTracker returns a tracker. isRunning reports whether the program of a spawn order runs.
func NewTracker(output Output, isRunning func(order uint64) bool) *Tracker {
	return &Tracker{output: output, isRunning: isRunning, tracked: map[uint64]*tracked{}, touched: map[string]bool{}}
}

// Open calls Output.Open while no log is being opened or deleted.
func (k *Tracker) Open(order *musterv1.SpawnOrder) (log string, files *keeper.Files, err error) {
	k.renaming.Lock()
	defer k.renaming.Unlock()
	return k.output.Open(order)
}

// tracked is a run that may have output that the servers lack.
type tracked struct {
	run    *musterv1.OutputRun // never changes
	path   string
	recent *Recent      // the output in memory; nil if the run has a log file
	sent   atomic.Int64 // the offset that the servers have confirmed
	ended  atomic.Bool
	seen   unix.Stat_t // the state of the log when sent was stored; guarded by Tracker.sending

	unwritten atomic.Pointer[unwritten] // the end of the output, if the disk has refused it

	series    *series.Series
	announced bool // the servers have confirmed its empty tail; guarded by Tracker.sending
}

// pathOf returns the log of the latest run of a rank.
func (k *Tracker) pathOf(run *musterv1.OutputRun) (string, error) {
	logs, ok := k.output.(Store)
	if !ok {
		return "", errNoLogs
	}
	if !filepath.IsLocal(run.GetWorld()) || strings.Contains(run.GetWorld()+run.GetClusterId(), "/") {
		return "", errors.New("the name of the world or cluster is malformed")
	}
	if err := logs.checkName(run.GetWorld()); err != nil {
		return "", err
	}
	return logs.Path(run.GetWorld(), fmt.Sprintf("%d.%s", run.GetGeneration(), run.GetClusterId()), run.GetRank()), nil
}

// Track begins to follow a run that was started or adopted. laterRuns is the number of runs of the
// same rank that have started after it.
func (k *Tracker) Track(rank *client.Rank, laterRuns uint32) {
	o := rank.Order
	run := &musterv1.OutputRun{
		World: o.GetProc().GetWorld(), Generation: o.GetGeneration(), Rank: o.GetProc().GetRank(), Order: rank.Number,
		Attempt: o.GetAttempt(), ClusterId: o.GetClusterId(), Pass: o.GetPass(),
	}
	t := &tracked{run: run, series: series.New(run.Order)}
	if r, ok := k.output.(recorder); ok {
		t.recent = r.Recent(run.Rank)
	}
	if t.recent == nil {
		var err error
		t.path, err = k.pathOf(run)
		if err != nil {
			return
		}
		k.renaming.Lock()
		run.Serial = serialOf(t.path)
		log := t.path
		if laterRuns > 0 {
			log = earlierLog(t.path, run.Serial-laterRuns)
		}
		t.series, _ = readSeries(log, run.Order) // only an adopted run has a file
		k.renaming.Unlock()
		k.touch(t.path)
	}
	run.Serial -= laterRuns
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tracked[run.Order] = t
}

func (k *Tracker) trackedRun(order uint64) *tracked {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tracked[order]
}

func (k *Tracker) allTracked() []*tracked {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Values(k.tracked))
}

func (k *Tracker) tracksAny(matches func(*tracked) bool) bool {
	return slices.ContainsFunc(k.allTracked(), matches)
}

// IsIdle reports whether no run can have output to send.
func (k *Tracker) IsIdle() bool { return len(k.allTracked()) == 0 }

// Untrack forgets the run of a spawn order.
func (k *Tracker) Untrack(order uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.tracked, order)
}

// End marks a run as ended, stores its series, and announces its output if the servers have none
// yet. The output itself is sent later, so that it does not delay a restart.
func (k *Tracker) End(rank *client.Rank) {
	t := k.trackedRun(rank.Number)
	if t == nil {
		return
	}
	defer t.ended.Store(true)
	if t.recent == nil {
		t.restoreNotes(OriginOf(rank.Order))
		k.storeSeries(t)
		k.touch(t.path)
	}
	if t.sent.Load() > 0 {
		return
	}
	if t.isSilent() {
		if tail := t.emptyTail(); tail != nil {
			rank.AnnounceOutput(tail.Run, 0)
		}
		k.Untrack(t.run.Order)
	} else if tail := k.tailOf(t, 0); tail != nil { // the announcement needs no bytes
		rank.AnnounceOutput(tail.Run, tail.Size)
	}
}

// restoreNotes rewrites the createdFile and the record of used serials, in case they were deleted.
func (t *tracked) restoreNotes(origin Origin) {
	noteCreated(filepath.Dir(t.path), origin)
	if t.run.Serial > 1 && serialOf(t.path) < t.run.Serial {
		_ = noteDeleted(t.path, t.run.Serial-1)
	}
}

// isSilent reports whether a run that has ended wrote nothing. It opens no file.
func (t *tracked) isSilent() bool {
	if t.recent != nil {
		return t.recent.written() == 0
	}
	if t.unwritten.Load() != nil {
		return false
	}
	var log unix.Stat_t
	if unix.Stat(t.path, &log) == nil && hasOutput(&log) {
		return false
	}
	wasSetAside := unix.Stat(earlierLog(t.path, t.run.Serial), &log) == nil
	return !wasSetAside
}

// hasOutput reports whether a log has bytes, or the sticky bit that marks refused writes.
func hasOutput(log *unix.Stat_t) bool { return log.Size > 0 || log.Mode&unix.S_ISVTX != 0 }

// hasChanged reports whether a running rank may have new output. It opens no file, and stores the
// state of the log in current.
func (t *tracked) hasChanged(current *unix.Stat_t) bool {
	if t.recent != nil {
		return t.recent.written() > t.sent.Load()
	}
	if unix.Stat(t.path, current) != nil || !hasOutput(current) {
		return false
	}
	return current.Size != t.seen.Size || current.Mtim != t.seen.Mtim || current.Mode != t.seen.Mode
}

// openLog opens the log of a run.
func (k *Tracker) openLog(run *musterv1.OutputRun) (runLog, error) {
	t := k.trackedRun(run.GetOrder())
	if t != nil && t.recent != nil {
		return t.recent.log(), nil
	}
	l, err := k.openFiles(run)
	if t != nil && t.unwritten.Load() != nil {
		return l.continued(t.unwritten.Load()), nil
	}
	return l, err
}

// openFiles opens the part of a run's log that is on the disk.
func (k *Tracker) openFiles(run *musterv1.OutputRun) (runLog, error) {
	path, err := k.pathOf(run)
	if err != nil {
		return nil, err
	}
	// A running rank has the latest log, even if deleted logs make serialOf return another serial.
	running := run.GetSerial() != 0 && k.isRunning(run.GetOrder())
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		k.renaming.Lock()
		l, err := openRunLog(earlierLog(path, run.GetSerial()))
		if errors.Is(err, fs.ErrNotExist) && (running || serialOf(path) == run.GetSerial()) {
			l, err = openRunLog(path)
		}
		k.renaming.Unlock()
		if !errors.Is(err, errRotating) {
			return l, err
		}
		if time.Since(began) > rotationTimeout {
			return nil, fs.ErrNotExist // only the rotated file is left
		}
	}
}

// resolve returns the tracked version of run if there is one, since a query may lack the serial.
func (k *Tracker) resolve(run *musterv1.OutputRun) *musterv1.OutputRun {
	if t := k.trackedRun(run.GetOrder()); t != nil {
		return t.run
	}
	return run
}

// LastWrite returns the time of a run's last output; 0 if it has none.
func (k *Tracker) LastWrite(run *musterv1.OutputRun) (unixMs int64) {
	l, err := k.openLog(k.resolve(run))
	defer l.close()
	if err != nil || l.size() == 0 {
		return 0
	}
	return l[len(l)-1].modifiedMs
}

// Query returns the output that a query selects.
func (k *Tracker) Query(q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	l, err := k.openLog(k.resolve(q.GetRun()))
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && q.GetRun().GetSerial() == 0: // it has not started yet
		return &musterv1.HostOutput{Excerpt: &musterv1.Excerpt{}}, nil
	case missing:
		return nil, errors.New("it no longer has the log")
	case err != nil:
		return nil, err
	}
	defer l.close()
	e, err := l.excerpt(q)
	return &musterv1.HostOutput{Excerpt: e}, err
}
