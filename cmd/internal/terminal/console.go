package terminal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// A Console has a screen for each of its files, and a rank has a Stream on each screen. Complete
// lines are written at once. A partial line, which has no newline yet, depends on the screen:
//
//   - With only one rank, it is written at once, too.
//   - On a terminal, it is drawn below the complete lines after partialDelay. See redraw.
//   - In a file or a pipe, it is written after partialDelay. If another rank writes before the line
//     ends, the console adds a newline, and the rest gets a new tag.
//
// A partial line that exceeds longestLine does not wait.

// RankTag is what output of a rank begins with.
func RankTag(rank uint32) string { return fmt.Sprintf("[%d] ", rank) }

// partialDelay is how long the console waits for the end of a line before it shows the part that
// there is: too short for a person to notice, and long enough for programs that write a line in
// pieces.
const partialDelay = 40 * time.Millisecond

// longestLine is the length at which a line is shown without its end.
const longestLine = 64 << 10

// shortLine is the average length of lines below which BenchmarkConsole is faster with appendShort.
const shortLine = 10

// Console shows the output of all ranks on the files of this process. Each line begins with the
// rank that wrote it. A part of a line, such as a progress bar or a question, appears at once. Safe
// for concurrent use.
type Console struct {
	out, errs *screen // the same screen if both are one file, as with 2>&1
	tag       func(rank uint32) string

	mu      sync.Mutex  // guards the screens and their streams
	writing atomic.Bool // a write is in progress, and may wait for a reader that has paused
	// lastBlocked is when the last write ended that took at least blockedWrite.
	lastBlocked atomic.Pointer[time.Time]

	errMu    sync.Mutex    // guards err, which must be readable while a write blocks under mu
	err      error         // the first error that has lost output
	noReader chan struct{} // closed when a reader has gone, as after `| head`
}

// screen is a file that shows the output of ranks.
type screen struct {
	console  *Console
	file     io.Writer
	terminal bool
	alone    bool // one rank writes here, so everything can go through as it comes
	gone     bool // its reader has gone
	buffer   []byte

	open    *Stream            // the stream whose unfinished line was written last, or nil
	partial map[*Stream]string // on a terminal with several ranks: each stream's partial line
	order   []*Stream          // the keys of partial, from top to bottom
	drawn   int                // the number of terminal rows that the partial lines occupy
}

// Stream is what one rank writes on a screen.
type Stream struct {
	*screen
	tag      string
	at       position
	held     []byte // a part of a line that is not shown yet
	timer    *time.Timer
	timerSet bool
}

// position is where in its line the next byte of a stream will appear.
type position int

const (
	atStart     position = iota // of a line
	afterReturn                 // on its first column, after a carriage return
	within
)

// NewConsole returns a console for some number of ranks.
func NewConsole(out, errs io.Writer, ranks uint32, tag func(rank uint32) string) *Console {
	c := &Console{tag: tag, noReader: make(chan struct{})}
	newScreen := func(file io.Writer) *screen {
		return &screen{console: c, file: file, terminal: IsTerminal(file), alone: ranks == 1, partial: map[*Stream]string{}}
	}
	c.out = newScreen(out)
	c.errs = c.out
	if !isSameFile(out, errs) {
		c.errs = newScreen(errs)
	}
	return c
}

func isSameFile(a, b io.Writer) bool {
	first, ok1 := a.(*os.File)
	second, ok2 := b.(*os.File)
	if !ok1 || !ok2 {
		return a == b
	}
	info1, err1 := first.Stat()
	info2, err2 := second.Stat()
	return err1 == nil && err2 == nil && os.SameFile(info1, info2)
}

func isDevNull(w io.Writer) bool {
	null, err := os.Open(os.DevNull)
	if err != nil {
		return false
	}
	defer null.Close()
	return isSameFile(w, null)
}

// Stdout returns the standard output of a rank.
func (c *Console) Stdout(rank uint32) *Stream { return c.out.stream(rank) }

// Stderr returns the standard error of a rank.
func (c *Console) Stderr(rank uint32) *Stream { return c.errs.stream(rank) }

func (s *screen) stream(rank uint32) *Stream {
	created := &Stream{screen: s, tag: s.console.tag(rank)}
	created.timer = time.AfterFunc(time.Hour, created.showPartial) // The delay is a placeholder: Write sets the timer.
	created.timer.Stop()
	return created
}

// Write shows complete lines, and the rest soon. Its error is always nil, so that a reader that has
// gone or a disk that is full does not block the rank: see Console.fail.
func (s *Stream) Write(p []byte) (int, error) {
	s.console.mu.Lock()
	defer s.console.mu.Unlock()
	if s.alone {
		s.show(p)
		return len(p), nil
	}
	end := bytes.LastIndexByte(p, '\n') + 1
	if end > 0 {
		s.show(s.held, p[:end])
		s.held = s.held[:0]
	}
	s.held = append(s.held, p[end:]...)
	if len(s.held) > longestLine {
		s.show(s.held)
		s.held = s.held[:0]
	}
	if len(s.held) > 0 && !s.timerSet { // a busy progress bar must not keep postponing the timer
		s.timerSet = true
		s.timer.Reset(partialDelay)
	}
	return len(p), nil
}

func (s *Stream) showPartial() {
	s.console.mu.Lock()
	defer s.console.mu.Unlock()
	s.timerSet = false
	switch {
	case len(s.held) == 0:
	case s.terminal:
		s.draw(string(s.held))
	default:
		s.show(s.held)
		s.held = s.held[:0]
	}
}

// Close writes the stream's partial line, and ends that line if it has a tag.
func (s *Stream) Close() {
	s.console.mu.Lock()
	defer s.console.mu.Unlock()
	s.timer.Stop()
	s.show(s.held)
	s.held = nil
	if s.open == s && s.tag != "" {
		s.endOpen()
	}
}

// show writes text of a stream. It first ends the open line of another stream.
func (s *Stream) show(text ...[]byte) {
	b := s.buffer[:0]
	for _, t := range text {
		b = s.appendTagged(b, t)
	}
	s.buffer = b
	if len(b) == 0 {
		return
	}
	endsLine := b[len(b)-1] == '\n'
	if s.alone || !s.terminal {
		if s.open != s {
			s.endOpen()
		}
		s.open = nil
		if !endsLine {
			s.open = s
		}
		s.write(b)
		return
	}
	if !endsLine {
		b = append(b, '\n')
		s.at = atStart
	}
	delete(s.partial, s)
	s.order = slices.DeleteFunc(s.order, func(other *Stream) bool { return other == s })
	s.redraw(b)
}

// appendTagged adds text with the tag at the start of each line, and after each carriage return,
// since the text after a carriage return would overwrite the tag.
func (s *Stream) appendTagged(b, text []byte) []byte {
	if s.tag == "" {
		return append(b, text...)
	}
	hasReturns := bytes.IndexByte(text, '\r') >= 0
	useShort := !hasReturns && len(s.tag) <= 8 && len(text) < shortLine*bytes.Count(text, []byte{'\n'})
	for len(text) > 0 {
		if useShort && s.at == atStart { // One call adds all complete lines.
			end := bytes.LastIndexByte(text, '\n') + 1
			b = appendShort(b, s.tag, text[:end])
			text = text[end:]
			useShort = false
			continue
		}
		overwritesTag := s.at == afterReturn && text[0] != '\n' && text[0] != '\r'
		if s.at == atStart || overwritesTag {
			b = append(b, s.tag...)
		}
		// The next piece ends with the first newline or carriage return, or with the text.
		end := bytes.IndexByte(text, '\n') + 1
		s.at = atStart
		if end == 0 {
			end = len(text)
			s.at = within
		}
		if hasReturns {
			if i := bytes.IndexByte(text[:end], '\r'); i >= 0 {
				end = i + 1
				s.at = afterReturn
			}
		}
		b = append(b, text[:end]...)
		text = text[end:]
	}
	return b
}

// appendShort adds short lines, each after a tag of at most 8 bytes. It copies them byte by byte,
// since that takes less time than a search for the end of each.
func appendShort(b []byte, tag string, lines []byte) []byte {
	var padded [8]byte
	copy(padded[:], tag)
	word := binary.NativeEndian.Uint64(padded[:]) // so that one store writes the whole tag
	size := len(b) + len(lines) + bytes.Count(lines, []byte{'\n'})*len(tag)
	b = slices.Grow(b, size-len(b)+len(padded)) // the tag after the last line is cut off
	to := b[len(b) : size+len(padded)]
	binary.NativeEndian.PutUint64(to, word)
	n := len(tag)
	for _, c := range lines {
		to[n] = c
		n++
		if c == '\n' {
			binary.NativeEndian.PutUint64(to[n:], word)
			n += len(tag)
		}
	}
	return b[:size]
}

// endOpen ends the line of a stream, so that another one can begin.
func (s *screen) endOpen() {
	if s.open != nil {
		s.open.at = atStart
		s.open = nil
		s.write([]byte("\n"))
	}
}

// blockedWrite is the duration from which a write has probably waited for its reader.
const blockedWrite = 10 * time.Millisecond

// hasSlowReader reports whether a write is in progress, or has waited within the last Patience. The
// latter covers the gap between two writes, in which more output may be on its way.
func (c *Console) hasSlowReader() bool {
	if c.writing.Load() {
		return true
	}
	last := c.lastBlocked.Load()
	return last != nil && time.Since(*last) < Patience
}

func (s *screen) write(text []byte) {
	if len(text) == 0 || s.gone {
		return
	}
	s.console.writing.Store(true)
	began := time.Now()
	_, err := s.file.Write(text)
	if time.Since(began) >= blockedWrite {
		s.console.lastBlocked.Store(new(time.Now()))
	}
	s.console.writing.Store(false)
	hungUp := errors.Is(err, unix.EIO) // the terminal was closed
	s.gone = hungUp || errors.Is(err, unix.EPIPE)
	// Standard output may go to a file, which outlives the terminal of standard error.
	onlyStderrHungUp := hungUp && s != s.console.out
	if err == nil || onlyStderrHungUp {
		return
	}
	s.console.fail(err)
	if s.gone && !s.console.readerGone() {
		close(s.console.noReader)
	}
}

// fail records the first error that has lost output, except for a broken pipe. The job goes on.
func (c *Console) fail(err error) {
	c.errMu.Lock()
	defer c.errMu.Unlock()
	if c.err == nil && !errors.Is(err, unix.EPIPE) {
		c.err = err
	}
}

func (c *Console) readerGone() bool {
	select {
	case <-c.noReader:
		return true
	default:
		return false
	}
}

// Failure is why the output is incomplete; nil if it is not.
func (c *Console) Failure() error {
	c.errMu.Lock()
	defer c.errMu.Unlock()
	if c.err == nil {
		return nil
	}
	return fmt.Errorf("the output is incomplete: %w", c.err)
}

// raw is the output without tags. Its writes never fail.
func (c *Console) raw() io.Writer { return rawScreen{c.out} }

type rawScreen struct{ *screen }

func (s rawScreen) Write(p []byte) (int, error) {
	s.console.mu.Lock()
	defer s.console.mu.Unlock()
	s.write(p)
	return len(p), nil
}
