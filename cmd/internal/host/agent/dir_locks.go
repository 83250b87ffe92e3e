package agent

import (
	"path/filepath"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/statedir"
)

// dirLocks locks the directories of an agent and its programs against cleaners of /tmp. Keepers
// also lock their programs' directories, but that is not enough: keepers of older releases do not,
// and any keeper takes minutes to notice a deleted directory.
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

// renew locks the directories of runs, and releases the locks of ended runs. It also refreshes file
// times periodically, for cleaners that go by age. monitor.mu must be held, so that no directory is
// recreated after its rank was forgotten.
func (l *dirLocks) renew(runs []*run, now time.Time) {
	isTouchDue := now.Sub(l.touched) >= keeper.TouchInterval
	if isTouchDue {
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
			lock = l.state.Machine().Hold(l.tempDirSpec(one))
		case isTouchDue:
			lock.Touch()
		case one.progress.file.missing:
			lock.Renew() // recreates the directory if it was deleted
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

// tempDirSpec returns a Spec that names a run's directory outside the state directory, if any.
func (l *dirLocks) tempDirSpec(one *run) keeper.Spec {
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
