package agent

import (
	"sync"
	"time"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/sys/proc"
	"muster/transport/client"
)

// dyingTime is how long a process may take to end after SIGKILL. It is less than the default
// stop-margin, so the cluster learns of a survivor before it gives its devices away.
const dyingTime = 3 * time.Second

// survivors are the runs with processes that SIGKILL has not ended. Their orders stay in the state
// directory, so that the next agent finds them again.
type survivors struct {
	mu        sync.Mutex
	forgotten map[uint64]bool // an entry for each such run, by spawn order; true if Forget was postponed
}

func (s *survivors) add(order uint64) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, isKnown := s.forgotten[order]; isKnown {
		return false
	}
	if s.forgotten == nil {
		s.forgotten = map[uint64]bool{}
	}
	s.forgotten[order] = false
	return true
}

// remove drops a run whose survivors have ended, and reports whether its Forget was postponed.
func (s *survivors) remove(order uint64) (isForgotten bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isForgotten = s.forgotten[order]
	delete(s.forgotten, order)
	return isForgotten
}

// postponeForget reports whether a run has survivors. If so, followSurvivors calls Forget later.
func (s *survivors) postponeForget(order uint64) (survives bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, survives = s.forgotten[order]
	if survives {
		s.forgotten[order] = true
	}
	return survives
}

// expectEnd looks for survivors of a run that has not ended after some time.
func (a *Agent) expectEnd(one *run, within time.Duration) {
	select {
	case <-one.done:
	case <-time.After(within):
		a.followSurvivors(one.rank, machine.Processes(one.program)[0])
	}
}

// followSurvivors reports to the cluster which of pids have outlived SIGKILL, until all have ended.
func (a *Agent) followSurvivors(rank *client.Rank, pids []int) {
	pids = proc.Survivors(pids)
	if len(pids) == 0 || rank.Number <= a.lastOfEarlierBoot { // pids from before a reboot mean nothing
		return
	}
	isNew := a.survivors.add(rank.Number)
	if !isNew {
		return
	}
	a.logOf(rank).Error("SIGKILL has not ended some processes, so they keep their slot and devices", "processes", pids)
	rank.Survives(pids)
	go func() {
		for ; len(pids) > 0; pids = proc.Survivors(pids) {
			time.Sleep(time.Second)
			if a.isClosed() {
				return
			}
		}
		rank.Survives(nil) // withdraws the report
		isForgotten := a.survivors.remove(rank.Number)
		if isForgotten {
			a.Forget(rank)
		}
	}()
}
