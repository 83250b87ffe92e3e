package agent

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

const (
	// deviceWait is how long a thread waits for a device before it counts as blocked. Reads and writes
	// take less.
	deviceWait = 300 * time.Millisecond
	// stackTimeout bounds reading the stack of a Python program.
	stackTimeout = 2 * time.Second
	// maxStack is what the cluster takes, in bytes.
	maxStack = 4 << 10
)

// suspect is a rank that may hold up the others of its world.
type suspect struct {
	run     *run
	step    uint64
	since   time.Time
	silent  bool // for half the time that it may be
	judged  bool // its progress has a limit
	threads []thread
	blocked bool
}

// findOrigin finds the rank that holds up the others of its world on this host, and reports it
// unless it has made progress meanwhile.
func (m *monitor) findOrigin(ctx context.Context, w *hang) {
	m.mu.Lock()
	now := time.Now()
	var suspects []*suspect
	for _, one := range w.runs {
		p := &one.progress
		suspects = append(suspects, &suspect{
			run: one, step: p.step, since: p.since, silent: w.hasUsed(0.5, one, now), judged: p.limit(one.rank.Order.GetHang()) > 0,
		})
	}
	w.searching = len(suspects) > 0
	m.mu.Unlock()
	if len(suspects) == 0 {
		return // they have ended
	}
	origin := mostSuspect(suspects)
	stall := &musterv1.Stall{Blocked: origin.blocked, Stack: describe(ctx, origin.threads, origin.run.spy())}
	m.mu.Lock()
	defer m.mu.Unlock()
	w.searching = false
	if p := &origin.run.progress; p.since.Equal(origin.since) && slices.Contains(w.runs, origin.run) {
		w.origin, p.stall = origin.run, stall
		origin.run.reportProgress()
	}
}

// mostSuspect returns the rank that cannot run, else the one that has done the fewest steps, else
// the one that has been silent for longest. A rank whose progress has no limit is only suspected if
// it cannot run: in many worlds rank 0 alone reports progress.
func mostSuspect(suspects []*suspect) *suspect {
	programs := make([]Program, len(suspects))
	for i, s := range suspects {
		programs[i] = s.run.program
	}
	stopped, waits := false, false
	for i, pids := range processesOf(programs...) {
		suspects[i].threads = threadsOf(pids)
		stopped = stopped || slices.ContainsFunc(suspects[i].threads, thread.isStopped)
		waits = waits || slices.ContainsFunc(suspects[i].threads, thread.waitsForDevice)
	}
	if waits && !stopped {
		time.Sleep(deviceWait)
	}
	for _, s := range suspects {
		s.blocked = slices.ContainsFunc(s.threads, func(t thread) bool {
			return t.isStopped() || !stopped && t.waitsForDevice() && readThread(t.pid, t.tid).waitsForDevice()
		})
	}
	return slices.MinFunc(suspects, func(a, b *suspect) int {
		return cmp.Or(
			compareBool(a.isSuspect(), b.isSuspect()), compareBool(a.blocked, b.blocked), cmp.Compare(a.step, b.step), a.since.Compare(b.since),
		)
	})
}

func (s *suspect) isSuspect() bool { return s.silent || !s.judged && s.blocked }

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

var stateNames = map[byte]string{
	'R': "is running", 'S': "is sleeping", 'D': "waits for a device", 'T': "was stopped by a signal", 't': "is held by a debugger",
}

// describe returns what a program does: the state of each process, and the stack of the first
// Python program, or those of the kernel.
func describe(ctx context.Context, threads []thread, spy spy) string {
	threads = slices.Clone(threads)
	slices.SortStableFunc(threads, func(a, b thread) int {
		return cmp.Or(compareBool(a.isStopped(), b.isStopped()), compareBool(a.waitsForDevice(), b.waitsForDevice()))
	})
	var states, stacks strings.Builder
	var python string
	var missing error
	for _, t := range threads {
		fmt.Fprintf(&states, "process %d (%s) %s", t.pid, t.file("comm"), cmp.Or(stateNames[t.state], "has ended"))
		if at := t.file("wchan"); at != "" && at != "0" {
			fmt.Fprintf(&states, " in %s", at)
		}
		states.WriteByte('\n')
		if stack := t.file("stack"); stack != "" {
			fmt.Fprintf(&stacks, "kernel stack of process %d:\n%s\n", t.pid, stack)
		}
		if python == "" && t.isPython() {
			python, missing = t.pythonStack(ctx, spy)
		}
	}
	if missing != nil {
		fmt.Fprintf(&states, "(no Python stack: %v)\n", missing)
	}
	text := strings.ToValidUTF8(states.String()+cmp.Or(python, stacks.String()), "?")
	return strings.ToValidUTF8(text[:min(len(text), maxStack)], "") // drops a rune that was cut
}
