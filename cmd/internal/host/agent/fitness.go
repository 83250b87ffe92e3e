package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/transport/client"
)

// A host is unwell, or set aside, while it cannot start ranks. Its programs go on, but it gets no
// new ones. Three events set it aside: a start that fails through its fault (fault.go), a failed
// probe of its directories, and a failed periodic check (check.go).
//
// The host returns to service once no start has failed for leastAside, and the check and the probes
// pass. It then also needs a free port, a keeper, and room for the last upload that did not fit.

const (
	// probeInterval is how often a host that is well tests its directories, so that it is mostly set
	// aside before a job meets the fault. An unwell host tests them every recoveryInterval.
	probeInterval    = 10 * time.Second
	recoveryInterval = time.Second
	// leastAside is how long a host is set aside after a failed start, even if it finds no fault.
	// Meanwhile another host gets the world.
	leastAside = 2 * time.Second
	// probeTimeout is how long a directory may take for a probe. A dead mount takes for ever.
	probeTimeout = 10 * time.Second
)

// fitness records the failed starts and the hanging probes of this host. Safe for concurrent use.
type fitness struct {
	hanging sync.Map // the keys are directories with a probe that is overdue

	mu      sync.Mutex
	last    time.Time            // when a start failed
	refused []machine.Generation // the worlds of such starts
}

func (f *fitness) failed(of machine.Generation) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last = time.Now()
	if !slices.Contains(f.refused, of) {
		f.refused = append(f.refused, of)
	}
}

// settle reports whether no start has failed for leastAside. Then it also returns the worlds that
// were refused, and forgets them.
func (f *fitness) settle() (refused []machine.Generation, settled bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.last) < leastAside {
		return nil, false
	}
	refused, f.refused = f.refused, nil
	return refused, true
}

// probe returns the result of write, or an error if that takes too long. A directory gets no other
// probe while one hangs, since each would keep a thread.
func (f *fitness) probe(dir string, write func(dir string) error) error {
	if _, hangs := f.hanging.Load(dir); !hangs {
		result := make(chan error, 1)
		go func() { result <- write(dir) }()
		select {
		case err := <-result:
			return err
		case <-time.After(probeTimeout):
		}
		f.hanging.Store(dir, nil)
		go func() {
			<-result
			f.hanging.Delete(dir)
		}()
	}
	return fmt.Errorf("cannot write to %s: its file system has not answered within %v", dir, probeTimeout)
}

// followFitness sets the host aside while it cannot start programs, until ctx ends.
func (a *Agent) followFitness(ctx context.Context, m *client.Member) {
	var probed time.Time
	for {
		oldProblem := m.Unwell()
		refused, settled := a.fitness.settle()
		a.releasePorts(refused)
		_, failedCheck := a.checks.state()
		isProbeDue := oldProblem != nil || time.Since(probed) >= probeInterval
		if failedCheck != nil {
			a.setUnwell(m, oldProblem, failedCheck)
		} else if settled && isProbeDue {
			probed = time.Now()
			a.probeFitness(ctx, m, oldProblem)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(recoveryInterval):
		}
	}
}

// probeFitness sets the host aside or returns it to service, depending on its probes. oldProblem is
// why the host is set aside at present, or nil.
func (a *Agent) probeFitness(ctx context.Context, m *client.Member, oldProblem error) {
	err := cmp.Or(a.checkGPUNumbers(), a.probe())
	if machine.IsFull(err) {
		a.setUnwell(m, oldProblem, err) // first, since cleaning takes seconds
		oldProblem = m.Unwell()
		cleaned := a.cleaner.CleanNow(ctx) // deletes old logs
		if cleaned {
			err = a.probe()
		}
	}
	if err == nil && oldProblem != nil { // a host must pass further probes to return
		err = errors.Join(a.cfg.Ports.Probe(), a.machine.ProbeKeeper(), a.uploads.Probe())
	}
	a.setUnwell(m, oldProblem, err)
}

// releasePorts releases the ports of refused worlds that have no rank here. Otherwise those worlds
// could hold all ports, and wait for this host while it waits for a free port.
func (a *Agent) releasePorts(refused []machine.Generation) {
	for _, of := range refused {
		if !slices.ContainsFunc(a.all(), func(one *run) bool { return one.of == of }) {
			a.cfg.Ports.Release(of)
		}
	}
}

func (a *Agent) setUnwell(m *client.Member, oldProblem, newProblem error) {
	switch {
	case a.isClosed():
	case oldProblem == nil && newProblem != nil:
		a.log.Error("this host is set aside until it can start ranks", "error", newProblem)
		m.SetUnwell(newProblem)
	case oldProblem != nil && newProblem == nil:
		a.log.Info("this host can start ranks again")
		m.SetUnwell(nil)
	}
}

// stepAside keeps new ranks away from a host that waits for its programs to end before it leaves.
// Those programs then start again on another host at once.
func (a *Agent) stepAside(m *client.Member) {
	if len(a.all()) > 0 && a.cfg.isInPool() {
		m.SetUnwell(errors.New("its agent is stopping"))
	}
}

// probe returns why this host cannot write the files of a new rank.
func (a *Agent) probe() error {
	if dir := a.cfg.State.Path(); dir != "" {
		if err := a.fitness.probe(dir, a.machine.Probe); err != nil {
			return fmt.Errorf("its --state-dir: %w", err)
		}
	}
	if store, ok := a.cfg.Output.(logs.Store); ok {
		if err := a.fitness.probe(store.Dir, probeLogDir); err != nil {
			return fmt.Errorf("its --log-dir: %w", err)
		}
	}
	hasOtherUsers := a.cfg.User != nil || (a.users.accounts.IsUsed() && os.Geteuid() == 0)
	if hasOtherUsers { // the directories of their runs are temporary ones
		if err := a.fitness.probe(os.TempDir(), probeTempDir); err != nil {
			return fmt.Errorf("its temporary directory: %w", err)
		}
	}
	return nil
}

// probeTempDir tests a temporary directory. Any program can fill that directory, so a full one
// passes as long as a subdirectory can still be created.
func probeTempDir(dir string) error {
	err := machine.ProbeDir(dir)
	if machine.IsFull(err) {
		if made, mkdirErr := os.MkdirTemp(dir, ".muster-probe-"); mkdirErr == nil {
			return os.Remove(made)
		}
	}
	return err
}

func probeLogDir(dir string) error {
	_ = os.MkdirAll(dir, 0o750)
	return machine.ProbeDir(dir)
}
