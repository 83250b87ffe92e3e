package output

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// checkInterval is how long output may go to a log before the keeper checks that the log is still
// in its place. The log of a silent program is not checked.
const checkInterval = 250 * time.Millisecond

// RotatedLog is where a log goes when it is full.
func RotatedLog(path string) string { return path + ".1" }

// FirstLog is where the beginning of a log goes when a later part takes its place at RotatedLog.
func FirstLog(path string) string { return path + ".0" }

// OpenLog opens a log that rotates at limit bytes, and has no marks. Writes never fail; Close
// returns their first error. Safe for concurrent use.
func OpenLog(path string, limit int64) (io.WriteCloser, error) {
	f := &rotatingFile{path: path, limit: limit, checked: time.Now()}
	return f, f.reopen()
}

// IsWritten reports whether a keeper has a log open, also on another machine. It is always false
// on a file system without locks, and for a keeper of an older release.
func IsWritten(log *os.File) bool {
	return errors.Is(unix.Flock(int(log.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// rotatingFile is a file that is renamed to RotatedLog when it is full, and created again when it
// was deleted. It never fails to take what is written: output that the disk refuses leaves a gap,
// and the program goes on.
type rotatingFile struct {
	path  string
	limit int64

	mu      sync.Mutex
	file    *os.File    // nil while it cannot be created; then there is a gap
	info    fs.FileInfo // of file, when it was opened
	size    int64
	times   times
	midLine bool // the last byte was no newline
	gap     *gap // nil while the disk accepts writes
	flagged bool // the file has GapMode

	rotations int

	checked   time.Time
	unchecked int64       // bytes that were written since then
	timer     *time.Timer // of the next check; nil if none is due

	closed    bool
	err       error      // the first error
	unwritten *Unwritten // set by Close if there was an error
}

func openRotating(path string, limit int64) (*rotatingFile, error) {
	f := &rotatingFile{path: path, limit: limit, checked: time.Now(), times: times{path: TimesOf(path), limit: limit}}
	return f, f.reopen()
}

// reopen opens or creates the file at f.path. The caller closes the previous file.
func (f *rotatingFile) reopen() error {
	f.file, f.size, f.flagged = nil, 0, false
	file, err := openForAppend(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.MkdirAll(filepath.Dir(f.path), 0o750)
		if err == nil {
			file, err = openForAppend(f.path)
		}
	}
	if err != nil {
		return err
	}
	f.info, err = file.Stat()
	if err != nil {
		_ = file.Close()
		return err
	}
	_ = unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB) // for IsWritten
	f.file, f.size = file, f.info.Size()
	f.times.offset += f.size
	return nil
}

// openForAppend opens or creates a log. os.OpenFile would offer it to Go's poller, which takes five
// more system calls.
func openForAppend(path string) (*os.File, error) {
	const flags = os.O_RDWR | os.O_CREATE | os.O_APPEND | unix.O_NOFOLLOW | unix.O_CLOEXEC
	for {
		fd, err := unix.Open(path, flags, 0o640)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		}
		if err != unix.EINTR {
			return nil, &fs.PathError{Op: "open", Path: path, Err: err}
		}
	}
}

// Write implements io.Writer; its error is always nil.
func (f *rotatingFile) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return len(p), nil
	}
	isStale := f.timer == nil && time.Since(f.checked) >= checkInterval
	due := isStale || f.isFull(len(p)) || f.gap.overflows(len(p))
	if due {
		f.check()
	}
	if f.isFull(len(p)) {
		f.rotate()
	}
	f.append(p)
	if !due {
		f.unchecked += int64(len(p))
	}
	f.checkLater()
	return len(p), nil
}

func (f *rotatingFile) isFull(more int) bool {
	return f.gap == nil && f.limit > 0 && f.size > 0 && f.size+int64(more) > f.limit
}

// append adds output to the file, or else to the gap.
func (f *rotatingFile) append(p []byte) {
	if f.gap == nil {
		f.times.mark()
		n, err := f.write(p)
		if err == nil {
			return
		}
		f.beginGap(err)
		p = p[n:]
	}
	f.gap.add(p)
	if f.gap.lost > 0 {
		f.keepFirstError(f.gap.err)
	}
}

func (f *rotatingFile) write(p []byte) (int, error) {
	n, err := f.file.Write(p)
	if n > 0 {
		f.times.offset += int64(n)
		f.size += int64(n)
		f.midLine = p[n-1] != '\n'
	}
	return n, err
}

func (f *rotatingFile) keepFirstError(err error) {
	if f.err == nil {
		f.err = err
	}
}

func (f *rotatingFile) rotate() {
	if f.rotations++; f.rotations == 2 { // the beginning has the settings and the first errors of a program
		_ = os.Rename(RotatedLog(f.path), FirstLog(f.path)) // somebody may have deleted it
		_ = os.Rename(TimesOf(RotatedLog(f.path)), TimesOf(FirstLog(f.path)))
	}
	if err := os.Rename(f.path, RotatedLog(f.path)); err != nil {
		f.keepFirstError(err)
		return
	}
	defer f.file.Close()
	f.times.rotate(TimesOf(RotatedLog(f.path))) // while there is no log, so readers see a consistent set
	if err := f.reopen(); err != nil {
		f.beginGap(err)
	}
}

// checkLater schedules a check if some output may not have reached the log. The check cannot wait
// for the next Write, since there may be none.
func (f *rotatingFile) checkLater() {
	needsCheck := f.unchecked != 0 || f.gap != nil
	if f.timer != nil || !needsCheck {
		return
	}
	f.timer = time.AfterFunc(checkInterval, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.timer = nil
		if !f.closed {
			f.check()
			f.checkLater()
		}
	})
}

// check creates the log again if it has gone, and tries to end a gap.
func (f *rotatingFile) check() {
	if f.file != nil {
		f.repair()
	} else if f.reopen() == nil {
		f.times.flush()
	}
	if f.gap != nil {
		f.endGap()
	}
	f.checked, f.unchecked = time.Now(), 0
}

// repair replaces a log that was deleted, renamed or truncated.
func (f *rotatingFile) repair() {
	if !f.info.Mode().IsRegular() {
		return
	}
	current, err := os.Lstat(f.path)
	isSame := err == nil && os.SameFile(current, f.info)
	isOther := err == nil && !isSame
	switch {
	case errors.Is(err, fs.ErrNotExist), isOther && f.mayTake(current):
		f.replace("deleted or moved", max(f.size-f.unchecked, 0), f.size)
	case isSame && current.Size() < f.size:
		_ = os.Remove(f.path) // the note must precede the output since the truncation
		f.replace("truncated", 0, current.Size())
	}
}

// mayTake reports whether the log can continue in another file that has its path, such as the empty
// one that logrotate creates. It never continues in the log of a later run.
func (f *rotatingFile) mayTake(other fs.FileInfo) bool {
	var own unix.Stat_t
	if !other.Mode().IsRegular() || unix.Fstat(int(f.file.Fd()), &own) != nil {
		return false
	}
	wasRenamed := own.Nlink > 0
	if wasRenamed && other.Size() > 0 {
		return false
	}
	file, err := os.OpenFile(f.path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer file.Close()
	return !IsWritten(file)
}

// replace begins a new file with a note on what happened to the old one. The bytes [from, to) of
// the old one follow, since readers may have missed them. Offsets keep counting, so a reader that
// follows the log can continue.
func (f *rotatingFile) replace(happened string, from, to int64) {
	old := f.file
	inGap := f.gap != nil
	defer old.Close()
	note := fmt.Appendf(nil, "%sthe log is incomplete: it was %s, and earlier output is lost]\n", NotePrefix, happened)
	if inGap {
		f.times.offset += int64(len(MissingGapNote(old, f.size))) // readers have counted it
		_ = old.Close()                                           // that may free the disk
	} else if f.midLine {
		note = append([]byte{'\n'}, note...)
	}
	f.times.restart()
	if err := f.reopen(); err != nil && !inGap {
		f.beginGap(err)
	}
	f.times.flush()
	if inGap {
		_, _ = f.write(note) // if it does not fit, the gap has a note
		return
	}
	f.append(note)
	buffer := make([]byte, min(to-from, 32<<10))
	for from < to {
		n, _ := old.ReadAt(buffer[:min(to-from, int64(len(buffer)))], from)
		if n == 0 {
			return
		}
		f.append(buffer[:n])
		from += int64(n)
	}
}

// Close closes the log, and returns its first error. If a gap remains, its notes and tail go to
// f.unwritten. In a log without marks they overwrite the end of the file.
func (f *rotatingFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return f.err
	}
	f.closed = true
	if f.timer != nil {
		f.timer.Stop()
	}
	if f.size > 0 || f.gap != nil {
		f.check()
	}
	var rest []byte
	if f.gap != nil {
		f.keepFirstError(f.gap.err)
		if f.times.path == "" {
			f.overwriteEnd()
		} else {
			rest = append([]byte(MissingGapNote(f.file, f.size)+f.gap.note()), f.gap.tail...)
		}
	}
	if f.err != nil {
		f.unwritten = &Unwritten{Offset: f.times.offset, Data: rest}
	}
	_ = f.file.Close()
	_ = f.times.file.Close()
	return f.err
}
