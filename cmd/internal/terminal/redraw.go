package terminal

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"
	"golang.org/x/text/width"
)

// longestPartial is how many bytes of an unfinished line a terminal shows.
const longestPartial = 2 << 10

// draw shows the stream's unfinished line. Such lines stay below all complete lines.
func (s *Stream) draw(text string) {
	if _, there := s.partial[s]; !there {
		s.order = append(s.order, s)
	}
	// A carriage return overwrites the text before it, unless no text follows.
	start := strings.LastIndexByte(strings.TrimRight(text, "\r"), '\r') + 1
	s.partial[s] = text[start:]
	s.redraw(nil)
}

// These are control sequences of terminals.
const (
	cursorUp     = "\x1b[%dA" // by a number of rows
	eraseFromRow = "\r\x1b[J" // to the end of the screen
	resetColour  = "\x1b[0m"
)

// redraw erases the partial lines, writes the complete lines, and draws the partial lines again.
func (s *screen) redraw(lines []byte) {
	columns, rows := 80, 24
	if file, ok := s.file.(*os.File); ok {
		size, err := unix.IoctlGetWinsize(int(file.Fd()), unix.TIOCGWINSZ)
		if err == nil && size.Col > 0 && size.Row > 0 {
			columns, rows = int(size.Col), int(size.Row)
		}
	}
	var b bytes.Buffer
	if s.drawn > 1 {
		fmt.Fprintf(&b, cursorUp, s.drawn-1)
	}
	if s.drawn > 0 {
		b.WriteString(eraseFromRow)
	}
	b.Write(lines)
	var shown []string
	for _, stream := range s.order {
		shown = append(shown, wrap(stream.tag+strings.TrimRight(s.partial[stream], "\r"), columns-1)...)
	}
	s.drawn = min(len(shown), max(1, rows-1)) // rows that have left the top cannot be changed
	b.WriteString(strings.Join(shown[:s.drawn], "\n"))
	s.write(b.Bytes())
}

// glyph matches an escape sequence, or else one character.
var glyph = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]|.`)

// wrap splits a partial line into rows. It keeps colours, and drops other escape sequences, since
// redraw must know where the cursor is.
func wrap(line string, columns int) (rows []string) {
	var row strings.Builder
	used, colour := 0, ""
	endRow := func() {
		if colour != "" {
			row.WriteString(resetColour)
		}
		rows = append(rows, row.String())
		used = 0
		row.Reset()
		row.WriteString(colour)
	}
	for _, g := range glyph.FindAllString(line[:min(len(line), longestPartial)], -1) {
		r, _ := utf8.DecodeRuneInString(g)
		cells := 1
		switch kind := width.LookupRune(r).Kind(); {
		case r == '\x1b' && strings.HasSuffix(g, "m"):
			cells, colour = 0, g
		case r == '\t':
			g = " "
		case r < ' ':
			continue
		case kind == width.EastAsianWide || kind == width.EastAsianFullwidth:
			cells = 2
		}
		if used+cells > columns {
			endRow()
		}
		row.WriteString(g)
		used += cells
	}
	endRow()
	return rows
}
