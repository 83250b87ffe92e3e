package output

import (
	"encoding/binary"
	"os"
	"syscall"
	"time"
)

// TimesOf returns the name of the file with the marks of a log. A mark is two little-endian int64:
// the number of bytes that the run had written, and the time of the next write in Unix
// milliseconds. The first mark is that of the log's first byte. The file is created with the second
// mark, so the start of a program does not pay for it.
func TimesOf(log string) string { return log + ".times" }

const (
	// MarkBytes is the size of a mark.
	MarkBytes = 16
	// markInterval is the least time between two marks.
	markInterval = 5 * time.Millisecond
	// minTimesBytes is the size that a file of marks may always reach. Beyond it, the limit of the log
	// applies.
	minTimesBytes = 1 << 20
)

// times writes the marks of a log. It ignores errors, which only lose marks.
type times struct {
	path   string // empty = no marks
	limit  int64
	offset int64 // the bytes that the run has written to its log

	file    *os.File
	size    int64
	last    time.Time
	pending []byte
}

// mark notes the time of a write that is about to happen.
func (t *times) mark() {
	now := time.Now()
	isFull := t.limit > 0 && t.size >= max(t.limit, minTimesBytes)
	if t.path == "" || isFull || now.Sub(t.last) < markInterval {
		return
	}
	isFirst := t.last.IsZero()
	t.add(now)
	if !isFirst { // The first mark waits in memory, so that a start creates no file.
		t.flush()
	}
}

func (t *times) add(now time.Time) {
	t.last = now
	t.pending = binary.LittleEndian.AppendUint64(t.pending, uint64(t.offset))
	t.pending = binary.LittleEndian.AppendUint64(t.pending, uint64(now.UnixMilli()))
}

func (t *times) flush() {
	if t.path == "" {
		return
	}
	if t.file == nil {
		t.file, _ = os.OpenFile(t.path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|syscall.O_NOFOLLOW, 0o640)
	}
	if _, err := t.file.WriteAt(t.pending, t.size); err != nil {
		// Only the oldest mark is kept for a retry, since it may be that of the log's first byte.
		t.pending = t.pending[:min(len(t.pending), MarkBytes)]
		return
	}
	t.size += int64(len(t.pending))
	t.pending = t.pending[:0]
}

// rotate renames the file, and begins a new one.
func (t *times) rotate(older string) {
	if t.path == "" {
		return
	}
	t.flush()
	_ = os.Rename(t.path, older)
	t.restart()
	t.flush()
}

// restart begins the marks of a new log. The next flush replaces the file.
func (t *times) restart() {
	_ = t.file.Close()
	t.file, t.size = nil, 0
	t.pending = t.pending[:0]
	t.add(time.Now())
}
