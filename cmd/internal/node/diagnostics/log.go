package diagnostics

import (
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"

	"muster/fsm"
)

const (
	maxLogBytes   = 1 << 20
	maxEntryBytes = 16 << 10 // enough for the stack of a panic
)

var recentLog ring

// LogSink returns a sink that keeps entries for /debug/log, from level info upwards. exclude is
// that of hclog.LoggerOptions.
func LogSink(exclude func(hclog.Level, string, ...any) bool) hclog.SinkAdapter {
	return &sink{hclog.NewSinkAdapter(&hclog.LoggerOptions{Level: hclog.Info, Output: &recentLog, Exclude: exclude})}
}

// sink hides why a webhook has failed. Such an error can name the receiver's host or quote its
// answer, and either may be secret.
type sink struct{ next hclog.SinkAdapter }

func (s *sink) Accept(name string, level hclog.Level, message string, args ...any) {
	isOfWebhook := strings.HasSuffix(name, "system.notify")
	if isOfWebhook {
		args = slices.Clone(args)
		for i := 0; i+1 < len(args); i += 2 {
			if args[i] == "error" || args[i] == "cause" {
				args[i+1] = fsm.HiddenURL
			}
		}
	}
	s.next.Accept(name, level, message, args...)
}

// ring keeps the newest entries that fit in maxLogBytes. Safe for concurrent use.
type ring struct {
	mu      sync.Mutex
	entries []string
	bytes   int
}

// Write adds one entry.
func (r *ring) Write(p []byte) (int, error) {
	entry := string(p)
	if len(entry) > maxEntryBytes {
		entry = entry[:maxEntryBytes] + " (truncated)\n"
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.entries = append(r.entries, entry)
	r.bytes += len(entry)
	for r.bytes > maxLogBytes {
		r.bytes -= len(r.entries[0])
		r.entries[0] = "" // The array would keep the entry in memory.
		r.entries = r.entries[1:]
	}
	return len(p), nil
}

func (r *ring) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.entries, "")
}
