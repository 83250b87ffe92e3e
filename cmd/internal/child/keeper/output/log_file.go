package output

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/userpath"
)

const (
	// logFileTimeout is how long one call on a log file may hold up the program or its exit. An exit
	// waits logFileDrain for all calls together.
	logFileTimeout, logFileDrain = 3 * time.Second, 10 * time.Second
	// maxBacklog is how much output may wait for a log file, and maxBatch how much one call writes.
	maxBacklog, maxBatch = 4 << 20, 256 << 10
	// maxTaggedLine is the length at which a line in a shared file is broken.
	maxTaggedLine = 64 << 10
)

var errHangs = errors.New("its file system does not respond")

// LogFile is a file of the user that gets the same output as the log.
type LogFile struct {
	// Path may be relative to the working directory of the program.
	Path string
	// Tag begins each line of a file that other programs share; else it is empty.
	Tag string
	// Heading is a note that precedes the output unless the file is empty; empty = none.
	Heading string
	// Sharing is nil unless other programs share the file, see ending.go.
	Sharing *Sharing `json:",omitempty"`
	// NoEnding omits the last line with the reason for a stop, for a process that is a placeholder.
	NoEnding bool `json:",omitempty"`
}

// logCopy writes a LogFile from a goroutine of its own. A slow file slows the program down, as a
// redirection would. A file that hangs or fails loses output, and gets a note if it recovers.
type logCopy struct {
	LogFile
	config Config
	report func(why string) // receives the first error

	// Only drain uses these.
	file          *os.File
	midLine       bool
	sharer        *sharer
	earlierEnding string // of a rank that has restarted alone

	mu      sync.Mutex
	changed sync.Cond
	partial []byte // a line that waits for its end, if there is a Tag
	backlog []byte
	dropped int    // bytes that would follow the backlog
	failure string // why the program has failed
	ending  string // see ending.go
	err     error  // the first error
	hangs   bool   // the present call has taken too long
	hurried bool   // Write no longer waits
	closing bool
	done    bool
}

// newLogCopy returns nil if file is nil. The methods start, hurry and close accept a nil receiver.
func newLogCopy(file *LogFile, config Config) *logCopy {
	if file == nil {
		return nil
	}
	c := &logCopy{LogFile: *file, config: config, sharer: file.Sharing.join()}
	c.changed.L = &c.mu
	if !filepath.IsAbs(c.Path) && config.WorkingDirectory != "" {
		c.Path = config.WorkingDirectory + "/" + c.Path
	}
	return c
}

func (c *logCopy) start(report func(why string)) {
	if c != nil {
		c.report = report
		go c.drain()
	}
}

// update calls change with c.mu held, and then wakes all goroutines that wait for a change.
func (c *logCopy) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	c.changed.Broadcast()
}

// Write implements io.Writer; its error is always nil.
func (c *logCopy) Write(p []byte) (int, error) {
	c.update(func() {
		for len(c.backlog) > maxBatch && !c.hangs && !c.hurried {
			c.changed.Wait()
		}
		if c.Tag == "" {
			c.queue(p)
			return
		}
		for line := range bytes.Lines(p) {
			if len(c.partial) == 0 {
				c.partial = append(c.partial, c.Tag...)
			}
			c.partial = append(c.partial, line...)
			isComplete := line[len(line)-1] == '\n'
			if isComplete || len(c.partial) > maxTaggedLine {
				c.endLine()
			}
		}
	})
	return len(p), nil
}

func (c *logCopy) endLine() {
	if len(c.partial) > 0 {
		c.queue(append(bytes.TrimSuffix(c.partial, []byte{'\n'}), '\n'))
		c.partial = c.partial[:0]
	}
}

func (c *logCopy) queue(p []byte) {
	if c.dropped > 0 || len(c.backlog) > maxBacklog {
		c.dropped += len(p)
	} else {
		c.backlog = append(c.backlog, p...)
	}
}

// take waits for output, and returns it with the number of bytes that were dropped after it.
func (c *logCopy) take(spare []byte) (output []byte, dropped int, isLast bool) {
	c.update(func() {
		for len(c.backlog) == 0 && !c.closing {
			c.changed.Wait()
		}
		output, dropped, isLast = c.backlog, c.dropped, c.closing
		c.backlog, c.dropped = spare[:0], 0
	})
	return output, dropped, isLast
}

// drain writes the backlog to the file until close is called. No other goroutine touches the file.
func (c *logCopy) drain() {
	defer c.update(func() { c.done = true })
	if c.Heading != "" {
		c.earlierEnding = c.sharer.take()
	}
	var output []byte
	missing := c.write(nil, 0) // creates the file even if the program is silent
	for isLast := false; !isLast; {
		var dropped int
		output, dropped, isLast = c.take(output)
		for rest := output; len(rest) > 0; {
			n := batchLength(rest)
			missing = c.write(rest[:n], missing)
			rest = rest[n:]
		}
		missing += dropped
		if len(output) < maxTaggedLine && !isLast {
			time.Sleep(time.Millisecond) // else each line of a busy program would cost a call
		}
	}
	c.write(nil, missing) // notes any bytes that are still missing
	c.finish()
}

// batchLength returns how much of some output one call writes. It prefers to cut after a line.
func batchLength(output []byte) int {
	if len(output) <= maxBatch {
		return len(output)
	}
	wholeLines := bytes.LastIndexByte(output[:maxBatch], '\n') + 1
	return cmp.Or(wholeLines, maxBatch)
}

// finish writes the notes that follow the output, and closes the file.
func (c *logCopy) finish() {
	if c.file == nil {
		c.sharer.leave(c.ending)
		return
	}
	c.call(func(userpath.FS) error { return c.note(c.failure) })
	ending := c.sharer.leave(c.ending) // outside call, since it needs the rights of the keeper
	c.call(func(userpath.FS) error {
		return cmp.Or(c.noteWithTag("", ending), errors.Unwrap(c.file.Close()))
	})
}

// write appends p to the file, which it opens if necessary. If earlier bytes are missing, a note
// with their number comes first. It returns the number of lost bytes that no note covers yet.
func (c *logCopy) write(p []byte, missing int) (stillMissing int) {
	stillMissing = missing + len(p)
	c.call(func(files userpath.FS) (err error) {
		if c.file == nil {
			err = c.open(files)
		}
		if err == nil && missing > 0 {
			err = c.note(fmt.Sprintf("%d bytes could not be written here; see muster logs", missing))
		}
		if err == nil {
			stillMissing, err = c.put(p)
		}
		return err
	})
	return stillMissing
}

func (c *logCopy) open(files userpath.FS) (err error) {
	if c.config.Umask != nil {
		defer borrowUmask(int(*c.config.Umask))()
	}
	if _, err := files.Stat(cmp.Or(c.config.WorkingDirectory, "/")); err != nil {
		return err // Append would create it, and the next attempt would start in an empty directory
	}
	c.file, err = files.Append(c.Path)
	if err != nil {
		return err
	}
	info, err := files.Stat(c.Path)
	if err != nil {
		return err
	}
	if info.Size() == 0 {
		return c.noteWithTag("", c.earlierEnding)
	}
	_ = files.Read(c.Path, func(file *os.File) {
		last := []byte{'\n'}
		_, _ = file.ReadAt(last, info.Size()-1)
		c.midLine = c.Tag == "" && last[0] != '\n'
	})
	return cmp.Or(c.noteWithTag("", c.earlierEnding), c.note(c.Heading))
}

// borrowedUmask counts the files that are being opened with the umask of their program. A process
// has one umask for all threads, and a lock around the calls would let one file hang the other.
var borrowedUmask struct {
	sync.Mutex
	users    int
	original int
}

// borrowUmask sets the umask of the keeper until the last of its callers has called restore.
func borrowUmask(mask int) (restore func()) {
	b := &borrowedUmask
	b.Lock()
	defer b.Unlock()
	if b.users == 0 {
		b.original = unix.Umask(mask)
	}
	b.users++
	return func() {
		b.Lock()
		defer b.Unlock()
		b.users--
		if b.users == 0 {
			unix.Umask(b.original)
		}
	}
}

// note writes a line of the keeper, unless its text is empty.
func (c *logCopy) note(text string) error { return c.noteWithTag(c.Tag, text) }

// noteWithTag is note with another tag. An ending has none, since it may stand for many ranks.
func (c *logCopy) noteWithTag(tag, text string) error {
	if text == "" {
		return nil
	}
	line := tag + NotePrefix + text + "]\n"
	if c.midLine {
		line = "\n" + line
	}
	_, err := c.put([]byte(line))
	return err
}

func (c *logCopy) put(p []byte) (unwritten int, _ error) {
	n, err := c.file.Write(p)
	if n > 0 {
		c.midLine = p[n-1] != '\n'
	}
	return len(p) - n, errors.Unwrap(err) // without the path
}

// call runs f as the program's user, and reports if it fails or hangs.
func (c *logCopy) call(f func(userpath.FS) error) {
	var err error
	returned := false
	watchdog := time.AfterFunc(logFileTimeout, func() {
		c.update(func() {
			if !returned {
				c.hangs = true
				c.fail(errHangs)
			}
		})
	})
	defer watchdog.Stop()
	userErr := userpath.As(c.config.User, nil, func(files userpath.FS) { err = f(files) })
	c.update(func() {
		returned, c.hangs = true, false
		c.fail(cmp.Or(userErr, err))
	})
}

// fail reports the first error. Nothing is reported after close has returned. The caller holds
// c.mu.
func (c *logCopy) fail(err error) {
	if c.err == nil && err != nil {
		c.err = err
		c.report(err.Error())
	}
}

func (c *logCopy) hurry() {
	if c != nil {
		c.update(func() { c.hurried = true })
	}
}

// close waits for drain, unless a call hangs or logFileDrain passes.
func (c *logCopy) close(failure, ending string) (hangs bool) {
	if c == nil {
		return false
	}
	late := false
	deadline := time.AfterFunc(logFileDrain, func() { c.update(func() { late = true }) })
	defer deadline.Stop()
	c.update(func() {
		c.endLine()
		c.closing, c.failure = true, failure
		if !c.NoEnding {
			c.ending = ending
		}
		c.changed.Broadcast()
		for !c.done && !c.hangs && !late {
			c.changed.Wait()
		}
		hangs = !c.done
		if hangs {
			c.fail(errHangs)
		}
	})
	return hangs
}
