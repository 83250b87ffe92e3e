package machine

import (
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// writebackPiece is how much goes to the disk at once. Smaller files are left to the next sync.
	writebackPiece = 512 << 10
	// After each piece the disk rests for as long as it has worked, and writebackPause more.
	writebackPause = 2 * time.Millisecond
	// maxWritebacks bounds the open files. Further ones are left to the next sync.
	maxWritebacks = 256
	// writebackTimeout is how long a sync waits for the pieces.
	writebackTimeout = 5 * time.Second
)

// writeback moves large new files to the disk in the background, piece by piece. A sync would
// write them at once, and a server's log on the same disk would wait for all of it. writeback
// ignores errors, since only the later sync guarantees durability. Safe for concurrent use.
type writeback struct {
	write func(file *os.File, offset, bytes int64) error

	mu    sync.Mutex
	files int
	last  chan struct{} // closed when all files so far are done; nil before the first
}

// add queues a file if it is large. It calls open before it returns.
func (w *writeback) add(stat func() (os.FileInfo, error), open func() (*os.File, error)) {
	info, err := stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() < writebackPiece {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.files == maxWritebacks {
		return
	}
	file, err := open()
	if err != nil {
		return
	}
	previousDone := w.last
	done := make(chan struct{})
	w.files++
	w.last = done
	go func() {
		defer close(done)
		if previousDone != nil {
			<-previousDone
		}
		w.drain(file, info.Size())
		w.mu.Lock()
		defer w.mu.Unlock()
		w.files--
	}()
}

// drain flushes a file piece by piece, and closes it. It stops early if the file is deleted.
func (w *writeback) drain(file *os.File, size int64) {
	defer file.Close()
	for offset := int64(0); offset < size; offset += writebackPiece {
		began := time.Now()
		info, err := file.Stat()
		if err != nil || info.Sys().(*syscall.Stat_t).Nlink == 0 {
			return
		}
		if err := w.write(file, offset, writebackPiece); err != nil {
			return
		}
		time.Sleep(time.Since(began) + writebackPause)
	}
}

// wait returns when the files so far are written, or after writebackTimeout.
func (w *writeback) wait() {
	w.mu.Lock()
	last := w.last
	w.mu.Unlock()
	if last != nil {
		select {
		case <-last:
		case <-time.After(writebackTimeout):
		}
	}
}
