package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
	"muster/transport/client"
)

const (
	// busyPause is how long no output goes to the servers after they have dropped some.
	busyPause = 10 * time.Second
	// rotationPatience is how long a reader waits for a keeper to rotate a log.
	rotationPatience = 500 * time.Millisecond
)

var errNoLogs = errors.New("its 'muster run' prints the output, and shares only its end, with --servers and without --secret-env")

// tracked is a run that may have output that the servers lack.
type tracked struct {
	run    *musterv1.OutputRun // never changes
	path   string
	recent *Recent      // not nil: there is no file
	sent   atomic.Int64 // the offset that the servers have confirmed
	ended  atomic.Bool
	seen   unix.Stat_t // of the log at that offset; guarded by Agent.sending

	unwritten atomic.Pointer[unwritten] // nil unless the run has ended in a gap
}

// pathOf returns the log of the latest run of a rank.
func (a *Agent) pathOf(run *musterv1.OutputRun) (string, error) {
	logs, ok := a.cfg.Output.(Logs)
	if !ok {
		return "", errNoLogs
	}
	if !filepath.IsLocal(run.GetWorld()) || strings.Contains(run.GetWorld()+run.GetClusterId(), "/") {
		return "", errors.New("the name of the world or cluster is malformed")
	}
	return logs.Path(run.GetWorld(), fmt.Sprintf("%d.%s", run.GetGeneration(), run.GetClusterId()), run.GetRank()), nil
}

// trackOutput notes a run that was started or adopted.
func (a *Agent) trackOutput(rank *client.Rank) {
	o := rank.Order
	run := &musterv1.OutputRun{
		World: o.GetProc().GetWorld(), Generation: o.GetGeneration(), Rank: o.GetProc().GetRank(), Order: rank.Number,
		Attempt: o.GetAttempt(), ClusterId: o.GetClusterId(), Pass: o.GetPass(),
	}
	t := &tracked{run: run}
	if r, ok := a.cfg.Output.(recorder); ok {
		t.recent = r.Recent(run.Rank)
	}
	if t.recent == nil {
		var err error
		if t.path, err = a.pathOf(run); err != nil {
			return
		}
		a.renaming.Lock()
		run.Serial = serialOf(t.path)
		a.renaming.Unlock()
		a.cleaner.touch(t.path)
	}
	for _, later := range a.orders { // the earlier agent may have started the next run already
		if s := later.GetSpawn(); later.GetId() > run.Order && a.adopted[later.GetId()] != nil && s.GetGeneration() == run.Generation && s.GetProc().GetRank() == run.Rank {
			run.Serial--
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.tracked[run.Order] = t
}

func (a *Agent) trackedRun(order uint64) *tracked {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.tracked[order]
}

func (a *Agent) untrack(t *tracked) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.tracked, t.run.Order)
}

// endOutput announces the output of a run that has ended, if the servers do not know of it. The
// tail follows later, so that it does not delay a restart.
func (a *Agent) endOutput(rank *client.Rank) {
	t := a.trackedRun(rank.Number)
	if t == nil {
		return
	}
	defer t.ended.Store(true)
	if t.recent == nil {
		t.restoreNotes(rank.Order.GetCreated())
		a.cleaner.touch(t.path)
	}
	if t.sent.Load() > 0 {
		return
	}
	if t.isSilent() {
		a.untrack(t)
	} else if tail := a.tailOf(t, 0); tail != nil {
		rank.AnnounceOutput(tail.Run, tail.Size)
	}
}

// restoreNotes writes the files beside the log of a run that has ended, if they were deleted.
func (t *tracked) restoreNotes(created uint64) {
	noteCreated(filepath.Dir(t.path), created)
	if t.run.Serial > 1 && serialOf(t.path) < t.run.Serial {
		_ = noteDeleted(t.path, t.run.Serial-1)
	}
}

// isSilent reports whether a run that has ended wrote nothing. It opens no file.
func (t *tracked) isSilent() bool {
	if t.recent != nil {
		return t.recent.written() == 0
	}
	var log unix.Stat_t
	return t.unwritten.Load() == nil && (unix.Stat(t.path, &log) != nil || !hasOutput(&log)) &&
		unix.Stat(earlierLog(t.path, t.run.Serial), &log) != nil
}

// hasOutput reports whether a log has bytes, or keeper.GapMode.
func hasOutput(log *unix.Stat_t) bool { return log.Size > 0 || log.Mode&unix.S_ISVTX != 0 }

// hasChanged reports whether a running rank may have new output. It opens no file.
func (t *tracked) hasChanged(now *unix.Stat_t) bool {
	if t.recent != nil {
		return t.recent.written() > t.sent.Load()
	}
	return unix.Stat(t.path, now) == nil && hasOutput(now) && (now.Size != t.seen.Size || now.Mtim != t.seen.Mtim || now.Mode != t.seen.Mode)
}

// openLog opens the log of a run.
func (a *Agent) openLog(run *musterv1.OutputRun) (runLog, error) {
	t := a.trackedRun(run.GetOrder())
	if t != nil && t.recent != nil {
		return t.recent.log(), nil
	}
	l, err := a.openFiles(run)
	if t != nil && t.unwritten.Load() != nil {
		return l.continued(t.unwritten.Load()), nil
	}
	return l, err
}

// openFiles opens the part of a run's log that is on the disk.
func (a *Agent) openFiles(run *musterv1.OutputRun) (runLog, error) {
	path, err := a.pathOf(run)
	if err != nil {
		return nil, err
	}
	running := run.GetSerial() != 0 && a.run(run.GetOrder()) != nil // earlier logs may have been deleted
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		a.renaming.Lock()
		l, err := openRunLog(earlierLog(path, run.GetSerial()))
		if errors.Is(err, fs.ErrNotExist) && (running || serialOf(path) == run.GetSerial()) {
			l, err = openRunLog(path)
		}
		a.renaming.Unlock()
		if !errors.Is(err, errRotating) {
			return l, err
		}
		if time.Since(began) > rotationPatience {
			return nil, fs.ErrNotExist // only the rotated file is left
		}
	}
}

// tailOf returns the last bytes of a run's new output; nil if there is none.
func (a *Agent) tailOf(t *tracked, most int64) *musterv1.Excerpt {
	l, err := a.openLog(t.run)
	if err != nil {
		return nil
	}
	defer l.close()
	sent := t.sent.Load()
	if l.size() <= sent {
		return nil
	}
	tail, err := l.readMarked(max(sent, l.size()-most), l.size())
	if err != nil {
		return nil
	}
	tail.Run = proto.CloneOf(t.run)
	_, tail.Run.BeganUnixMs = l[0].mark(0)
	return tail
}

// startTails sends new output in the background, unless that is in progress or no run can have any.
// Run calls it every second, so an idle agent needs no timer for output.
func (a *Agent) startTails(ctx context.Context, m *client.Member) {
	a.mu.Lock()
	idle := len(a.tracked) == 0
	a.mu.Unlock()
	if idle || a.tailing.Swap(true) {
		return
	}
	a.running.Go(func() {
		defer a.tailing.Store(false)
		if a.sendTails(ctx, m) != nil {
			select {
			case <-ctx.Done():
			case <-time.After(busyPause):
			}
		}
	})
}

// sendTails sends the new output of all runs, and forgets those that have ended.
func (a *Agent) sendTails(ctx context.Context, m *client.Member) error {
	a.sending.Lock()
	defer a.sending.Unlock()
	a.mu.Lock()
	rest := slices.Collect(maps.Values(a.tracked))
	a.mu.Unlock()
	for len(rest) > 0 {
		var tails []*musterv1.Excerpt
		var confirmations []func()
		for size := 0; len(rest) > 0 && size < bounds.MaxTail/2; rest = rest[1:] {
			t, ended := rest[0], rest[0].ended.Load()
			var now unix.Stat_t
			if !ended && !t.hasChanged(&now) {
				continue
			}
			tail := a.tailOf(t, bounds.MaxTail)
			if tail != nil {
				tails, size = append(tails, tail), size+proto.Size(tail)
			}
			confirmations = append(confirmations, func() {
				t.sent.Store(max(t.sent.Load(), tail.GetSize()))
				if t.seen = now; ended {
					a.untrack(t)
				}
			})
		}
		if len(tails) > 0 {
			if err := m.SendTails(ctx, tails); err != nil {
				return err
			}
		}
		for _, confirm := range confirmations {
			confirm()
		}
	}
	return nil
}

// Query implements client.OutputHandler.
func (a *Agent) Query(ctx context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	run := q.GetRun()
	if t := a.trackedRun(run.GetOrder()); t != nil {
		run = t.run
	}
	if q.GetDump() {
		dump, err := a.dump(ctx, run)
		return &musterv1.HostOutput{Dump: dump}, err
	}
	l, err := a.openLog(run)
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
