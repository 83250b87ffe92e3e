package pmi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

const (
	checkInterval = time.Second
	// A rank that has ended may have entered the round under an earlier leader. Its host has
	// resendTime to report that, or returnTime if it has no session.
	resendTime, returnTime = 3 * time.Second, time.Minute
	// slowInit is the time after which ranks that wait in MPI_Init get a warning. It is no failure,
	// since a program may work for any time before that call.
	slowInit = 30 * time.Second
)

// Run checks the attempts periodically while there are any, until ctx ends.
func (t *Table) Run(ctx context.Context) {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.used:
			if due == nil {
				due = time.After(checkInterval)
			}
		case <-due:
			due = nil
			t.mu.Lock()
			generations := slices.Collect(maps.Keys(t.attempts))
			t.mu.Unlock()
			for _, generation := range generations {
				t.check(generation)
			}
			if len(generations) > 0 {
				due = time.After(checkInterval)
			}
		}
	}
}

// check drops an attempt that is over, and fails one whose next round can never be complete.
func (t *Table) check(generation uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.attempts[generation]
	of, exists := t.state.PMIAttempt(generation)
	if !exists || of.Number != a.number {
		t.fail(a, notCurrent)
		delete(t.attempts, generation)
		return
	}
	if a.failure != "" || of.Ending || !a.isAwaited() {
		return
	}
	a.waited += checkInterval
	if why := t.obstacle(generation, a); why != "" {
		t.fail(a, cannotContinue+why)
	} else if a.complete == 0 && a.waited == slowInit {
		t.warnSlow(generation, a)
	}
}

func (a *attempt) isAwaited() bool {
	for _, h := range a.hosts {
		if h.cursor != nil {
			return true
		}
	}
	return false
}

// obstacle returns why a rank will never enter the next round; empty if all may.
func (t *Table) obstacle(generation uint64, a *attempt) string {
	ended, away := "", false
	for i, r := range a.ranks {
		if r.entered > a.complete {
			continue
		}
		run := t.state.PMIRun(generation, uint32(i))
		who := func() string { return fmt.Sprintf("rank %d on %s", i, run.Machine) }
		switch {
		case run.Order == 0:
		case run.Order < a.number:
			return who() + " was not started again with this rank; use --restart all"
		case run.LacksPMI:
			return who() + " has an agent without the feature pmi; upgrade that agent, or use --mpi to avoid it"
		case run.Ended:
			away = away || run.Host == nil || !t.state.Attached(run.Host)
			if ended == "" && r.entered == 0 {
				ended = who() + " has ended without calling MPI_Init"
			} else if ended == "" {
				ended = who() + " has ended, and this rank waits for it in a barrier"
			}
		}
	}
	if ended == "" {
		return ""
	}
	if a.abandoned += checkInterval; away && a.waited < returnTime {
		a.abandoned = 0 // resendTime begins when the host is back
	}
	if a.abandoned <= resendTime {
		return ""
	}
	return ended
}

// warnSlow names the first rank that has not called MPI_Init.
func (t *Table) warnSlow(generation uint64, a *attempt) {
	first := slices.IndexFunc(a.ranks, func(r rank) bool { return r.entered == 0 })
	who := fmt.Sprint("rank ", first)
	if machine := t.state.PMIRun(generation, uint32(first)).Machine; machine != "" {
		who += " on " + machine
	}
	text := fmt.Sprintf("MPI_Init has waited %v for %d of %d ranks, such as %s", slowInit, a.behind, a.size, who)
	for _, h := range a.hosts {
		h.send(&musterv1.PMIReply{Id: h.id, Warning: text})
	}
}
