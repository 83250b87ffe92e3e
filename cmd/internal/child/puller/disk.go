package puller

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
)

const (
	// pieceBytes is how much of a file is written between two flushes.
	pieceBytes = 4 << 20
	// Pieces below minFlushedBytes are left to the kernel, which writes many of them at once.
	minFlushedBytes = 256 << 10
	maxFlushes      = 8
)

var (
	copyBuffer = sync.OnceValue(func() []byte { return make([]byte, 256<<10) })
	flushes    = make(chan struct{}, maxFlushes)
)

// writePiece copies up to pieceBytes, and flushes them in the background. It waits if the disk
// falls behind, since gigabytes of dirty pages would stall the fsync of other programs.
func (m *meter) writePiece(file *os.File, in io.Reader) (isLast bool, _ error) {
	// The wrapper hides ReadFrom, which would allocate a buffer for each file.
	n, err := io.CopyBuffer(struct{ io.Writer }{file}, io.LimitReader(in, pieceBytes), copyBuffer())
	m.advance()
	if err != nil || n < minFlushedBytes {
		return true, err
	}
	err = startFlush(file)
	return n < pieceBytes || err != nil, err
}

func startFlush(file *os.File) error {
	fd, err := syscall.Dup(int(file.Fd())) // the caller may close file before the flush ends
	if err != nil {
		return err
	}
	flushes <- struct{}{}
	go func() {
		flush(fd)
		syscall.Close(fd)
		<-flushes
	}()
	return nil
}

// spool copies a stream to a file without a name, which lasts until the child ends.
func (m *meter) spool(in io.Reader) (*os.File, error) {
	file, err := os.CreateTemp(".", "")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, err
	}
	for {
		if err := m.spend(pieceBytes, 0); err != nil { // reserves the disk space with the agent
			return nil, err
		}
		if isLast, err := m.writePiece(file, in); isLast {
			return file, err
		}
	}
}

// measure returns the size of the finished tree. Hard links share the size of their file.
func (m *meter) measure() (size amount, _ error) {
	err := walk(".", func(_ string, info fs.FileInfo) error {
		m.advance()
		size.Files++
		if info.IsDir() {
			size.Bytes += blockBytes
		} else if info.Mode().IsRegular() {
			links := max(uint64(info.Sys().(*syscall.Stat_t).Nlink), 1)
			size.Bytes += wholeBlocks(info.Size()) / links
		}
		return nil
	})
	return size, err
}

// walk visits a directory before its entries, and follows no links. Unlike filepath.Walk, it never
// holds all names of a directory.
func walk(name string, visit func(name string, info fs.FileInfo) error) error {
	info, err := os.Lstat(name)
	if err != nil {
		return err
	}
	if err := visit(name, info); err != nil || !info.IsDir() {
		return err
	}
	return forEachEntry(name, func(entry string) error { return walk(entry, visit) })
}

func forEachEntry(dir string, visit func(name string) error) error {
	file, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer file.Close()
	for {
		names, err := file.Readdirnames(1)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := visit(filepath.Join(dir, names[0])); err != nil {
			return err
		}
	}
}
