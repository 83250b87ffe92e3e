package logs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"muster/cmd/internal/child/keeper"
)

// Copy writes the last lines of a log to out, or all lines if last is negative. It includes the
// rotated files. With follow, it keeps copying new output until ctx ends, even if the file is
// emptied, is rotated, or does not exist yet.
func Copy(ctx context.Context, out io.Writer, path string, last int, follow bool) error {
	t := &tail{path: path, out: out}
	defer t.close()
	err := t.open(last)
	mayAppear := follow && errors.Is(err, fs.ErrNotExist)
	if err != nil && !mayAppear {
		return fmt.Errorf("log: %w", err)
	}
	for {
		ended := !follow || ctx.Err() != nil // checked first, so that the final read misses nothing
		if err := t.copy(); err != nil {
			return fmt.Errorf("log: %w", err)
		}
		if ended {
			return nil
		}
		select {
		case <-ctx.Done(): // once more, for what was written before the end
		case <-time.After(followInterval):
		}
	}
}

// tail reads a growing file.
type tail struct {
	path string
	file *os.File
	out  io.Writer
	// A gap is output that the disk has refused. Copy prints a note about it, which the keeper may
	// later append to the file. noteEnd is the offset after that note, so it is not printed twice.
	noteEnd int64
}

// open opens the log at the start of its last lines. If it has too few, or if last is negative,
// open writes the lines before them from the rotated file.
func (t *tail) open(last int) error {
	f, err := os.Open(t.path)
	if err != nil {
		return err
	}
	t.file = f
	if last >= 0 {
		found, err := seekLines(f, last)
		if err != nil || found == last {
			return err
		}
		last -= found
	} else if err := t.copyFirst(); err != nil {
		return err
	}
	return t.copyRotated(last)
}

// copyFirst writes the beginning of a log that has been rotated more than once.
func (t *tail) copyFirst() error {
	first, err := openPart(keeper.FirstLog(t.path))
	if err != nil {
		return nil // most logs have no such file
	}
	defer runLog{first}.close()
	if _, err := io.Copy(t.out, io.NewSectionReader(first.file, 0, first.to-first.from)); err != nil {
		return err
	}
	older, err := openPart(keeper.RotatedLog(t.path))
	if err != nil {
		return nil // copyRotated reports that
	}
	defer runLog{older}.close()
	if skipped := older.from - first.to; skipped > 0 {
		_, err = fmt.Fprintf(t.out, "\n%sskipped %d bytes that are no longer kept]\n", keeper.NotePrefix, skipped)
	}
	return err
}

// copyRotated writes the last lines of the file that was full before this one.
func (t *tail) copyRotated(last int) error {
	older, err := os.Open(keeper.RotatedLog(t.path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer older.Close()
	if atPath, err := os.Stat(t.path); err != nil || !isSameFile(atPath, t.file) {
		return err // the log was rotated again, so the older lines are gone
	}
	if last >= 0 {
		if _, err := seekLines(older, last); err != nil {
			return err
		}
	}
	_, err = io.Copy(t.out, older)
	return err
}

func isSameFile(info fs.FileInfo, f *os.File) bool {
	ours, err := f.Stat()
	return err == nil && os.SameFile(info, ours)
}

// copy writes the output that was added since its last call. If the path names another file than
// the open one, the log was rotated, and copy continues in the new file.
func (t *tail) copy() error {
	for {
		if t.file == nil {
			f, err := os.Open(t.path)
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err != nil {
				return err
			}
			t.file = f
		}
		ours, err := t.copyAdded()
		if err != nil {
			return err
		}
		atPath, err := os.Stat(t.path)
		wasRotated := err == nil && !os.SameFile(atPath, ours)
		if !wasRotated {
			return nil
		}
		if err := t.finishRotated(); err != nil {
			return err
		}
	}
}

// copyAdded writes what was added to the open file, and returns the state up to which it has read.
func (t *tail) copyAdded() (fs.FileInfo, error) {
	at, err := t.file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, err
	}
	info, err := t.file.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() < at { // it was emptied
		at, t.noteEnd = 0, 0
	}
	return info, t.copyFrom(at, info)
}

// finishRotated writes what was added to the open file before its rotation, and closes it.
func (t *tail) finishRotated() error {
	info, err := t.file.Stat()
	if err != nil {
		return err
	}
	at, _ := t.file.Seek(0, io.SeekCurrent)
	if err := t.copyFrom(at, info); err != nil {
		return err
	}
	t.close()
	t.file, t.noteEnd = nil, 0
	return nil
}

// copyFrom writes the file from an offset up to the size in info, and the note of a gap at its end.
func (t *tail) copyFrom(at int64, info fs.FileInfo) error {
	size := info.Size()
	at = min(max(at, t.noteEnd), size)
	if _, err := t.file.Seek(at, io.SeekStart); err != nil {
		return err
	}
	if _, err := io.Copy(t.out, io.LimitReader(t.file, size-at)); err != nil || size < t.noteEnd {
		return err
	}
	note := gapNoteOf(t.file, info)
	if note == "" {
		return nil
	}
	t.noteEnd = size + int64(len(note))
	_, err := io.WriteString(t.out, note)
	return err
}

func (t *tail) close() {
	if t.file != nil {
		_ = t.file.Close()
	}
}

type seekReaderAt interface {
	io.Seeker
	io.ReaderAt
}

// seekLines sets the offset of f to the start of its last lines, and returns how many there are.
func seekLines(f seekReaderAt, last int) (found int, err error) {
	const block = 64 << 10
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil || last == 0 || size == 0 {
		return 0, err
	}
	buf := make([]byte, block)
	for end := size; end > 0; {
		start := max(0, end-block)
		n, err := f.ReadAt(buf[:end-start], start)
		if err != nil && err != io.EOF {
			return 0, err
		}
		for i := n - 1; i >= 0; i-- {
			next := start + int64(i) + 1
			startsLine := buf[i] == '\n' && next != size // no line follows the final newline
			if !startsLine {
				continue
			}
			found++
			if found == last {
				_, err = f.Seek(next, io.SeekStart)
				return found, err
			}
		}
		end = start
	}
	_, err = f.Seek(0, io.SeekStart)
	return found + 1, err // the first line follows no newline
}
