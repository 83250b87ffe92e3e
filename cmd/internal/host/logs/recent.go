package logs

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/system/output/bounds"
)

// recorder is an Output that has no log files.
type recorder interface {
	// Recent returns the output of the latest run of a rank; nil if it is not kept.
	Recent(rank uint32) *Recent
}

// Recent keeps the end of a run's output in memory, at least as much as the servers keep. The zero
// value is empty. Safe for concurrent use.
type Recent struct {
	mu     sync.Mutex
	data   []byte
	size   int64  // the bytes written so far, including those dropped from data
	marks  []byte // pairs of an offset and the time of its write, as in a keeper's file
	lastMs int64  // the time of the last mark
}

// Write implements io.Writer. It copies only the end of a large write.
func (r *Recent) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now().UnixMilli(); now > r.lastMs {
		r.marks = binary.LittleEndian.AppendUint64(r.marks, uint64(r.size))
		r.marks = binary.LittleEndian.AppendUint64(r.marks, uint64(now))
		r.marks = shorten(r.marks, bounds.MaxMarks*keeper.MarkBytes)
		r.lastMs = now
	}
	if len(p) >= bounds.MaxTail {
		r.data = r.data[:0]
	}
	end := p[max(0, len(p)-bounds.MaxTail):]
	r.data = shorten(append(r.data, end...), bounds.MaxTail)
	r.size += int64(len(p))
	return len(p), nil
}

// shorten keeps the last n bytes, once there are twice as many.
func shorten(b []byte, n int) []byte {
	if len(b) < 2*n {
		return b
	}
	return b[:copy(b, b[len(b)-n:])]
}

func (r *Recent) written() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.size
}

// log returns a copy of the output that is kept.
func (r *Recent) log() runLog {
	r.mu.Lock()
	defer r.mu.Unlock()
	return runLog{{
		file: inMemory(r.data), times: inMemory(r.marks), from: r.size - int64(len(r.data)), to: r.size,
		marks: max(len(r.marks)/keeper.MarkBytes, 1), modifiedMs: r.lastMs,
	}}
}

type memoryFile struct{ *bytes.Reader }

func inMemory(b []byte) memoryFile { return memoryFile{bytes.NewReader(slices.Clone(b))} }

func (memoryFile) Close() error { return nil }
