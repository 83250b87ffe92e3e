package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/muster/hostagent"
)

// partialDelay is how long the console waits for the end of a line before it shows the part that
// there is: too short for a person to notice, and long enough for programs that write a line in
// pieces.
const partialDelay = 40 * time.Millisecond

// longestLine is the length at which a line is shown without its end.
const longestLine = 64 << 10

// shortLine is the average length of lines below which BenchmarkConsole is faster with appendShort.
const shortLine = 10

// console shows the output of all ranks on the files of this process. Each line begins with the
// rank that wrote it. A part of a line, such as a progress bar or a question, appears at once. Safe
// for concurrent use.
type console struct {
	out, errs *screen // the same one if both are one file, as below 2>&1
	tag       func(rank uint32) string

	mu      sync.Mutex
	writing atomic.Bool // waits for a reader, perhaps

	failing sync.Mutex
	err     error         // the first of a write
	broken  chan struct{} // closed with err
}

// screen is a file that shows the output of ranks.
type screen struct {
	console  *console
	file     io.Writer
	terminal bool
	alone    bool // one rank writes here, so everything can go through as it comes
	gone     bool // nobody reads it
	buffer   []byte

	open    *stream            // whose line has no end yet
	partial map[*stream]string // on a terminal of several ranks: what stands below the complete lines
	order   []*stream          // of partial, from top to bottom
	drawn   int                // lines of order that stand on the terminal
}

// stream is what one rank writes on a screen.
type stream struct {
	*screen
	tag   string
	at    position
	held  []byte // a part of a line that is not shown yet
	timer *time.Timer
	timed bool
}

// position is where the next byte of a stream comes to stand.
type position int

const (
	atStart     position = iota // of a line
	afterReturn                 // on its first column, after a carriage return
	within
)

// newConsole returns a console for some number of ranks.
func newConsole(out, errs io.Writer, ranks uint32, tag func(rank uint32) string) *console {
	c := &console{tag: tag, broken: make(chan struct{})}
	newScreen := func(file io.Writer) *screen {
		return &screen{console: c, file: file, terminal: isTerminal(file), alone: ranks == 1, partial: map[*stream]string{}}
	}
	c.out = newScreen(out)
	if c.errs = c.out; !isSameFile(out, errs) {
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

func (s *screen) stream(rank uint32) *stream {
	one := &stream{screen: s, tag: s.console.tag(rank)}
	one.timer = time.AfterFunc(time.Hour, one.showPartial)
	one.timer.Stop()
	return one
}

// Write shows complete lines, and the rest soon. Its error is always nil, so that a reader that has
// gone or a disk that is full does not block the rank: see console.broken.
func (s *stream) Write(p []byte) (int, error) {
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
	if s.held = append(s.held, p[end:]...); len(s.held) > longestLine {
		s.show(s.held)
		s.held = s.held[:0]
	}
	if len(s.held) > 0 && !s.timed { // a bar that changes all the time must not put this off
		s.timed = true
		s.timer.Reset(partialDelay)
	}
	return len(p), nil
}

func (s *stream) showPartial() {
	s.console.mu.Lock()
	defer s.console.mu.Unlock()
	s.timed = false
	switch {
	case len(s.held) == 0:
	case s.terminal:
		s.draw(string(s.held))
	default:
		s.show(s.held)
		s.held = s.held[:0]
	}
}

// close shows what has no end yet.
func (s *stream) close() {
	s.console.mu.Lock()
	defer s.console.mu.Unlock()
	s.timer.Stop()
	s.show(s.held)
	s.held = nil
	if s.open == s && s.tag != "" {
		s.endOpen()
	}
}

// show writes text of a stream, after the line of another one.
func (s *stream) show(text ...[]byte) {
	b := s.buffer[:0]
	for _, t := range text {
		b = s.appendTagged(b, t)
	}
	s.buffer = b
	if len(b) == 0 {
		return
	}
	ends := b[len(b)-1] == '\n'
	if s.alone || !s.terminal {
		if s.open != s {
			s.endOpen()
		}
		if s.open = nil; !ends {
			s.open = s
		}
		s.write(b)
		return
	}
	if !ends {
		b, s.at = append(b, '\n'), atStart
	}
	delete(s.partial, s)
	s.order = slices.DeleteFunc(s.order, func(other *stream) bool { return other == s })
	s.redraw(b)
}

// appendTagged adds text with the tag at the start of each line, and after each carriage return,
// since what follows that would stand over the tag.
func (s *stream) appendTagged(b, text []byte) []byte {
	if s.tag == "" {
		return append(b, text...)
	}
	returns := bytes.IndexByte(text, '\r') >= 0
	short := !returns && len(s.tag) <= 8 && len(text) < shortLine*bytes.Count(text, []byte{'\n'})
	for len(text) > 0 {
		if short && s.at == atStart {
			lines := bytes.LastIndexByte(text, '\n') + 1
			b, text, short = appendShort(b, s.tag, text[:lines]), text[lines:], false
			continue
		}
		if s.at == atStart || s.at == afterReturn && text[0] != '\n' && text[0] != '\r' {
			b = append(b, s.tag...)
		}
		end := bytes.IndexByte(text, '\n') + 1
		s.at = atStart
		if end == 0 {
			end, s.at = len(text), within
		}
		if returns {
			if i := bytes.IndexByte(text[:end], '\r') + 1; i > 0 {
				end, s.at = i, afterReturn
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
	word := binary.NativeEndian.Uint64(padded[:])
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

// draw shows a line that has no end yet below the complete ones, where each rank has one.
func (s *stream) draw(text string) {
	if _, there := s.partial[s]; !there {
		s.order = append(s.order, s)
	}
	s.partial[s] = text[strings.LastIndexByte(strings.TrimRight(text, "\r"), '\r')+1:]
	s.redraw(nil)
}

// redraw writes complete lines above the partial ones, which it writes anew.
func (s *screen) redraw(lines []byte) {
	columns, rows := 80, 24
	if file, ok := s.file.(*os.File); ok {
		if size, err := unix.IoctlGetWinsize(int(file.Fd()), unix.TIOCGWINSZ); err == nil && size.Col > 0 && size.Row > 0 {
			columns, rows = int(size.Col), int(size.Row)
		}
	}
	var b bytes.Buffer
	if s.drawn > 1 {
		fmt.Fprintf(&b, "\x1b[%dA", s.drawn-1)
	}
	if s.drawn > 0 {
		b.WriteString("\r\x1b[J")
	}
	b.Write(lines)
	s.drawn = min(len(s.order), max(1, rows-1)) // lines that have left the top cannot be changed
	for i, one := range s.order[:s.drawn] {
		if i > 0 {
			b.WriteByte('\n')
		}
		text := []rune(one.tag + strings.TrimRight(s.partial[one], "\r"))
		b.WriteString(string(text[:min(len(text), columns-1)]))
	}
	s.write(b.Bytes())
}

func (s *screen) write(text []byte) {
	if len(text) == 0 || s.gone {
		return
	}
	s.console.writing.Store(true)
	_, err := s.file.Write(text)
	s.console.writing.Store(false)
	if s.gone = isReaderGone(err); err != nil && (s == s.console.out || !s.gone) {
		s.console.fail(err)
	}
}

func isReaderGone(err error) bool { return errors.Is(err, unix.EPIPE) || errors.Is(err, unix.EIO) }

func (c *console) fail(err error) {
	c.failing.Lock()
	defer c.failing.Unlock()
	if c.err == nil {
		c.err = err
		close(c.broken)
	}
}

// readerGone reports whether nobody reads the output, as below `| head`.
func (c *console) readerGone() bool {
	c.failing.Lock()
	defer c.failing.Unlock()
	return isReaderGone(c.err)
}

// failure is why the output is incomplete; nil if it is not.
func (c *console) failure() error {
	c.failing.Lock()
	defer c.failing.Unlock()
	if c.err == nil || errors.Is(c.err, unix.EPIPE) {
		return nil
	}
	return fmt.Errorf("the output is incomplete: %w", c.err)
}

// raw is the output without tags.
func (c *console) raw() io.Writer { return c.noteErrors(c.out.file) }

// noteErrors returns a writer that never fails. The first error counts as one of the console.
func (c *console) noteErrors(w io.Writer) io.Writer { return &tolerant{c, w} }

type tolerant struct {
	console *console
	w       io.Writer
}

func (t *tolerant) Write(p []byte) (int, error) {
	if _, err := t.w.Write(p); err != nil {
		t.console.fail(err)
	}
	return len(p), nil
}

// lastBytes keeps the end of what is written.
type lastBytes struct {
	mu    sync.Mutex
	bytes []byte
	cut   bool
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
		p, l.bytes, l.cut = p[n-lastBytesKept:], l.bytes[:0], true
	}
	if l.bytes = append(l.bytes, p...); len(l.bytes) > 2*lastBytesKept {
		l.bytes, l.cut = l.bytes[:copy(l.bytes, l.bytes[len(l.bytes)-lastBytesKept:])], true
	}
	return n, nil
}

// lines returns the last lines, and when the last one was written.
func (l *lastBytes) lines() (string, time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return hostagent.LastLines(l.bytes, l.cut), l.at
}
