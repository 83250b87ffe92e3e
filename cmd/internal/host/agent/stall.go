package agent

import (
	"cmp"
	"context"
	"slices"
	"time"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/stacks"
	musterv1 "muster/proto/muster/v1"
)

// When one rank hangs, its peers wait for it and fall silent too. So after a stall the monitor
// compares all runs of the world on this host, and reports only the likeliest origin.

// suspect is a rank that may hold up the others of its world.
type suspect struct {
	run        *run
	step       uint64
	lastSignAt time.Time
	silent     bool               // it has been silent for at least half of its limit
	hasLimit   bool               // the hang policy limits its silence at present
	probe      func() probeResult // tests whether its progress file can be written
	stacks.Snapshot
}

// findOrigin finds the rank that holds up the others of its world on this host, and reports it
// unless it has made progress meanwhile, or the host cannot store reports.
func (m *monitor) findOrigin(ctx context.Context, w *hang) {
	m.mu.Lock()
	now := time.Now()
	var suspects []*suspect
	for _, one := range w.runs {
		p := &one.progress
		suspects = append(suspects, &suspect{
			run:        one,
			step:       p.step,
			lastSignAt: p.lastSign(),
			silent:     w.hasUsed(halfLimit, one, now),
			hasLimit:   p.limit(one.hangPolicy()) > 0,
			probe:      p.storage.probe,
		})
	}
	w.searching = len(suspects) > 0
	m.mu.Unlock()
	if len(suspects) == 0 {
		return // all runs have ended meanwhile
	}
	if m.findStorageFault(suspects) { // the silence proves nothing if reports could not be written
		m.mu.Lock()
		defer m.mu.Unlock()
		w.searching = false
		return
	}
	origin := mostSuspect(suspects)
	stall := &musterv1.Stall{Blocked: origin.Blocked, Stack: origin.run.stackReader().Describe(ctx, origin.Snapshot)}
	m.mu.Lock()
	defer m.mu.Unlock()
	w.searching = false
	p := &origin.run.progress
	isStillSilent := p.lastSign().Equal(origin.lastSignAt)
	if isStillSilent && slices.Contains(w.runs, origin.run) {
		w.origin = origin.run
		p.stall = stall
		origin.run.reportProgress()
	}
}

// mostSuspect inspects the suspects' processes, and returns the likeliest origin. It prefers, in
// this order: a rank for which isSuspect holds, a rank that is blocked (cannot run), the fewest
// steps, and the longest silence.
func mostSuspect(suspects []*suspect) *suspect {
	programs := make([]machine.Program, len(suspects))
	for i, s := range suspects {
		programs[i] = s.run.program
	}
	processes := machine.Processes(programs...)
	for i, pids := range processes {
		processes[i] = suspects[i].run.kind().orderSuspects(pids)
	}
	for i, snapshot := range stacks.Inspect(processes) {
		suspects[i].Snapshot = snapshot
	}
	return slices.MinFunc(suspects, func(a, b *suspect) int {
		return cmp.Or(
			compareBool(a.isSuspect(), b.isSuspect()),
			compareBool(a.Blocked, b.Blocked),
			cmp.Compare(a.step, b.step),
			a.lastSignAt.Compare(b.lastSignAt),
		)
	})
}

// isSuspect reports whether a rank is silent, or has no limit and is blocked. Silence means nothing
// without a limit: in many worlds rank 0 alone reports progress.
func (s *suspect) isSuspect() bool {
	isBlockedWithoutLimit := !s.hasLimit && s.Blocked
	return s.silent || isBlockedWithoutLimit
}

// compareBool sorts true first.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
