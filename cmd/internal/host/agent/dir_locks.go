package agent

import (
	"path/filepath"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/statedir"
)

// dirLocks keeps cleaners of /tmp from the directories of an agent and its programs. Keepers lock
// those of their programs, too. But a keeper of an older release does not, and no keeper notices a
// deleted directory for minutes.
type dirLocks struct {
	state   *statedir.Dir
	own     *keeper.Hold // of the state directory, which may be below /tmp as well
	runs    map[*run]*keeper.Hold
	touched time.Time
}

func newDirLocks(d *statedir.Dir) *dirLocks {
	own := d.Machine().Hold(keeper.Spec{Dir: d.Path()})
	return &dirLocks{state: d, own: own, runs: map[*run]*keeper.Hold{}, touched: time.Now()}
}

// renew locks the directories of runs, and releases all others. monitor.mu must be held, so that no
// directory is made again after its rank was forgotten.
func (l *dirLocks) renew(runs []*run, now time.Time) {
	due := now.Sub(l.touched) >= keeper.TouchInterval
	if due {
		l.touched = now
		l.own.Touch()
	}
	locked := make(map[*run]*keeper.Hold, len(runs))
	for _, one := range runs {
		lock := l.runs[one]
		switch {
		case one.progress.ended:
			continue
		case lock == nil:
			lock = l.state.Machine().Hold(l.temporary(one))
		case due:
			lock.Touch()
		case one.progress.file.missing:
			lock.Renew()
		}
		locked[one] = lock
	}
	for one, lock := range l.runs {
		if locked[one] == nil {
			lock.Release()
		}
	}
	l.runs = locked
}

// temporary names the directory of a run, unless that is in the state directory.
func (l *dirLocks) temporary(one *run) keeper.Spec {
	if l.state.Path() == "" && one.progress.path != "" {
		return keeper.Spec{TempDir: filepath.Dir(one.progress.path)}
	}
	return keeper.Spec{SharedDir: l.state.Shared(one.rank.Number), User: one.credential()}
}

func (l *dirLocks) release() {
	l.own.Release()
	for _, lock := range l.runs {
		lock.Release()
	}
}
