package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/keeper"
	"muster/transport/client"
)

const (
	// probeInterval is how often a host that is well tests its directories, so that it is mostly set
	// aside before a job meets the fault. One that is set aside does so after each recoveryInterval.
	probeInterval    = 10 * time.Second
	recoveryInterval = time.Second
	// leastAside is how long a host is set aside after a failed start, even if it finds no fault.
	// Meanwhile another host gets the world.
	leastAside = 2 * time.Second
	// probeBytes is more than the files that the start of a rank writes.
	probeBytes = 16 << 10
)

// fitness is when this host last failed to start a rank. Safe for concurrent use.
type fitness struct {
	mu   sync.Mutex
	last time.Time
}

func (f *fitness) failed() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last = time.Now()
}

func (f *fitness) sinceFailure() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.last)
}

// followFitness sets the host aside while it cannot start programs, until ctx ends.
func (a *Agent) followFitness(ctx context.Context, m *client.Member) {
	for probed := (time.Time{}); ; {
		was := m.Unwell()
		if a.fitness.sinceFailure() >= leastAside && (was != nil || time.Since(probed) >= probeInterval) {
			probed = time.Now()
			err := a.probe()
			if isFull(err) {
				a.setUnwell(m, was, err) // first, since cleaning takes seconds
				if was = m.Unwell(); a.CleanLogs(ctx) {
					err = a.probe()
				}
			}
			if err == nil && was != nil {
				err = errors.Join(a.cfg.Ports.probe(), keeper.Probe())
			}
			a.setUnwell(m, was, err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(recoveryInterval):
		}
	}
}

func (a *Agent) setUnwell(m *client.Member, was, now error) {
	switch {
	case a.isClosed():
	case was == nil && now != nil:
		a.log.Error("this host is set aside until it can start ranks", "error", now)
		m.SetUnwell(now)
	case was != nil && now == nil:
		a.log.Info("this host can start ranks again")
		m.SetUnwell(nil)
	}
}

// stepAside keeps new ranks away from a host that waits for its programs to end before it leaves.
// Those programs then start again on another host at once.
func (a *Agent) stepAside(m *client.Member) {
	if len(a.all()) > 0 && len(a.cfg.Offer.GetWorlds()) == 0 {
		m.SetUnwell(errors.New("its agent is stopping"))
	}
}

// probe returns why this host cannot write the files of a new rank.
func (a *Agent) probe() error {
	if dir := a.cfg.State.path; dir != "" {
		if err := probeDir(dir); err != nil {
			return fmt.Errorf("its --state-dir: %w", err)
		}
	}
	if logs, ok := a.cfg.Output.(Logs); ok {
		_ = os.MkdirAll(logs.Dir, 0o750)
		if err := probeDir(logs.Dir); err != nil {
			return fmt.Errorf("its --log-dir: %w", err)
		}
	}
	if a.cfg.User != nil {
		if err := probeDir(os.TempDir()); err != nil {
			return fmt.Errorf("its temporary directory: %w", err)
		}
	}
	return nil
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// probeDir writes a file. Free space alone would miss quotas, permissions and read-only mounts.
func probeDir(dir string) error {
	f, err := os.CreateTemp(dir, ".muster-probe-")
	if err == nil {
		_ = os.Remove(f.Name())
		_, err = f.Write(make([]byte, probeBytes))
		_ = f.Close()
	}
	if failed := (*fs.PathError)(nil); errors.As(err, &failed) {
		return fmt.Errorf("cannot write to %s: %w", dir, failed.Err)
	}
	return err
}
