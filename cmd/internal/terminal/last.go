package terminal

import (
	"sync"
	"time"

	"muster/cmd/internal/host/logs"
)

// lastBytes keeps the end of what is written.
type lastBytes struct {
	mu    sync.Mutex
	bytes []byte
	cut   bool      // earlier bytes were dropped
	at    time.Time // of the last write
}

// lastBytesKept is more than the state machine keeps of a rank's last lines.
const lastBytesKept = 8 << 10

func (l *lastBytes) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at = time.Now()
	n := len(p)
	if n > lastBytesKept {
		p = p[n-lastBytesKept:]
		l.bytes = l.bytes[:0]
		l.cut = true
	}
	l.bytes = append(l.bytes, p...)
	if len(l.bytes) > 2*lastBytesKept { // Trimming only at twice the size keeps copies rare.
		kept := copy(l.bytes, l.bytes[len(l.bytes)-lastBytesKept:])
		l.bytes = l.bytes[:kept]
		l.cut = true
	}
	return n, nil
}

// lines returns the last lines, and when the last one was written.
func (l *lastBytes) lines() (string, time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return logs.LastLines(l.bytes, l.cut), l.at
}
