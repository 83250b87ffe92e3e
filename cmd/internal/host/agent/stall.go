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
	run    *run
	step   uint64
	since  time.Time
	silent bool // for at least half of its limit
	judged bool // its progress has a limit
	probe  func() probeResult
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
			run:    one,
			step:   p.step,
			since:  p.lastSign(),
			silent: w.hasUsed(halfLimit, one, now),
			judged: p.limit(one.hangPolicy()) > 0,
			probe:  p.storage.probe,
		})
	}
	w.searching = len(suspects) > 0
	m.mu.Unlock()
	if len(suspects) == 0 {
		return // they have ended
	}
	if m.excuse(suspects) {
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
	isStillSilent := p.lastSign().Equal(origin.since)
	if isStillSilent && slices.Contains(w.runs, origin.run) {
		w.origin = origin.run
		p.stall = stall
		origin.run.reportProgress()
	}
}

// mostSuspect returns the rank that cannot run, else the one that has done the fewest steps, else
// the one that has been silent for longest. A rank whose progress has no limit is only suspected if
// it cannot run: in many worlds rank 0 alone reports progress.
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
			a.since.Compare(b.since),
		)
	})
}

func (s *suspect) isSuspect() bool {
	isBlockedWithoutLimit := !s.judged && s.Blocked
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
