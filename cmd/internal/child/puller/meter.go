package puller

import (
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The limits count all that a pull writes, also files that a later layer deletes.
	maxBytes = 256 << 30
	maxFiles = 4_000_000

	// A reservation runs ahead of the need by at most these steps.
	stepBytes = 64 << 20
	stepFiles = 10_000

	blockBytes       = 4096
	progressInterval = 250 * time.Millisecond
)

var (
	errTooLarge = fmt.Errorf("it unpacks to more than %d GiB; move data out of the image, and mount it", maxBytes>>30)
	errTooMany  = fmt.Errorf("it has more than %d files; move data out of the image, and mount it", maxFiles)
)

// meter accounts for the child's work, and reports it to the agent.
type meter struct {
	done, total atomic.Uint64
	hasAdvanced atomic.Bool

	// Only the goroutine that writes files uses the next three fields, or blobs while that waits.
	used, reserved amount
	granted        chan struct{}

	mu  sync.Mutex
	out *json.Encoder
}

func (m *meter) send(r report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	_ = m.out.Encode(r) // fails only if the agent has gone, and childMain then exits
}

// advance notes that work has been done, so that the next tick sends a report.
func (m *meter) advance() { m.hasAdvanced.Store(true) }

// Write counts bytes of the source as done.
func (m *meter) Write(p []byte) (int, error) {
	m.done.Add(uint64(len(p)))
	m.advance()
	return len(p), nil
}

func (m *meter) reportProgress() {
	for range time.Tick(progressInterval) {
		if m.hasAdvanced.Swap(false) {
			total := m.total.Load()
			m.send(report{Progress: &progress{min(m.done.Load(), total), total}})
		}
	}
}

// add adds files and bytes, rounded up to whole blocks. It fails beyond maxBytes or maxFiles.
func (a *amount) add(bytes int64, files uint64) error {
	if bytes < 0 || bytes > maxBytes {
		return errTooLarge
	}
	a.Bytes += wholeBlocks(bytes)
	a.Files += files
	switch {
	case a.Bytes > maxBytes:
		return errTooLarge
	case a.Files > maxFiles:
		return errTooMany
	}
	return nil
}

func wholeBlocks(bytes int64) uint64 { return uint64(bytes+blockBytes-1) / blockBytes * blockBytes }

// spend accounts for a write, and must precede it. If the reservation is used up, spend asks the
// agent for the new total plus up to a quarter, and waits. An agent that refuses kills the child.
func (m *meter) spend(bytes int64, files uint64) error {
	m.advance()
	if err := m.used.add(bytes, files); err != nil {
		return err
	}
	if m.used.Bytes > m.reserved.Bytes || m.used.Files > m.reserved.Files {
		m.reserved.Bytes = m.used.Bytes + min(m.used.Bytes/4, stepBytes)
		m.reserved.Files = m.used.Files + min(m.used.Files/4, stepFiles)
		m.awaitGrant()
	}
	return nil
}

func (m *meter) awaitGrant() {
	m.send(report{Reserve: &m.reserved})
	<-m.granted
}
