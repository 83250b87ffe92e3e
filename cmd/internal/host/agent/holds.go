package agent

import (
	"path/filepath"
	"time"

	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/keeper"
)

// holds keeps cleaners of /tmp from the directories of an agent and its programs. Keepers hold
// those of their programs, too. But a keeper of an older release does not, and no keeper notices a
// deleted directory for minutes.
type holds struct {
	state   *statedir.Dir
	own     *keeper.Hold // of the state directory, which may be below /tmp as well
	runs    map[*run]*keeper.Hold
	touched time.Time
}

func newHolds(d *statedir.Dir) *holds {
	own := keeper.Spec{}
	if d.IsLocal() {
		own.Dir = d.Path()
	}
	return &holds{state: d, own: keeper.NewHold(own), runs: map[*run]*keeper.Hold{}, touched: time.Now()}
}

// renew holds the directories of runs, and releases all others. monitor.mu must be held, so that no
// directory is made again after its rank was forgotten.
func (h *holds) renew(runs []*run, now time.Time) {
	due := now.Sub(h.touched) >= keeper.TouchInterval
	if due {
		h.touched = now
		h.own.Touch()
	}
	held := make(map[*run]*keeper.Hold, len(runs))
	for _, one := range runs {
		hold := h.runs[one]
		switch {
		case one.progress.ended:
			continue
		case hold == nil:
			hold = keeper.NewHold(h.temporary(one))
		case due:
			hold.Touch()
		case one.progress.file.missing:
			hold.Renew()
		}
		held[one] = hold
	}
	for one, hold := range h.runs {
		if held[one] == nil {
			hold.Release()
		}
	}
	h.runs = held
}

// temporary names the directory of a run, unless that is in the state directory.
func (h *holds) temporary(one *run) keeper.Spec {
	if h.state.Path() == "" && one.progress.path != "" {
		return keeper.Spec{TempDir: filepath.Dir(one.progress.path)}
	}
	return keeper.Spec{SharedDir: h.state.Shared(one.rank.Number), User: one.credential()}
}

func (h *holds) release() {
	h.own.Release()
	for _, hold := range h.runs {
		hold.Release()
	}
}
