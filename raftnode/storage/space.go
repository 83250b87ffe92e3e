package storage

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

const (
	probeFile  = "probe.tmp"
	probeBytes = 64 << 10 // enough to need space of its own, so that a full disk refuses it
	// spaceInterval is how often the free space is measured.
	spaceInterval = time.Second
)

// probeDir writes a small file to a directory and removes it.
func probeDir(dir string) error {
	path := filepath.Join(dir, probeFile)
	err := writeSynced(path, make([]byte, probeBytes))
	if removed := os.Remove(path); err == nil {
		err = removed
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// Space is how much space the disk has left.
type Space struct {
	Free  int64 // bytes; 0 if unknown
	Known bool  // false if the file system does not report Free
	Min   int64 // space below this counts as short; 0: never
	Short bool  // Free is known and below Min
}

// SpaceMonitor measures the free space regularly, because asking a disk that hangs would block.
type SpaceMonitor struct {
	min    int64
	read   func() (int64, error)
	logger hclog.Logger
	free   atomic.Int64 // negative: unknown
}

// MonitorSpace measures the free space once; Run continues. A nil read asks the file system.
func (s *Store) MonitorSpace(min int64, read func() (int64, error), logger hclog.Logger) *SpaceMonitor {
	if read == nil {
		read = s.freeBytes
	}
	m := &SpaceMonitor{min: min, read: read, logger: logger}
	m.free.Store(-1)
	m.measure()
	return m
}

// Run measures the free space until ctx ends.
func (m *SpaceMonitor) Run(ctx context.Context) {
	for {
		select {
		case <-time.After(spaceInterval):
			m.measure()
		case <-ctx.Done():
			return
		}
	}
}

func (m *SpaceMonitor) measure() {
	free, err := m.read()
	if err != nil {
		m.logger.Debug("the free space of the disk is unknown", "error", err)
		free = -1
	}
	before := m.Space().Short
	m.free.Store(free)
	if now := m.Space(); now.Short != before {
		m.logger.Warn("the free space of the disk has crossed its limit", "free", now.Free, "min", now.Min, "short", now.Short)
	}
}

// Space returns the latest measurement. It never blocks.
func (m *SpaceMonitor) Space() Space {
	free := m.free.Load()
	return Space{Free: max(free, 0), Known: free >= 0, Min: max(m.min, 0), Short: free >= 0 && free < m.min}
}
