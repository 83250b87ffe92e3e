package progress

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

const (
	// Window is how much of the end of a file is read, in bytes.
	Window = 8 << 10
	// maxLines is how many of the last lines are searched for a step.
	maxLines = 16
	// lineEnds include the characters with which progress bars return to the start of their line.
	lineEnds = "\n\r\b"
)

// ErrLongLine means that the last line of a file does not fit in the part that is read.
var ErrLongLine = errors.New("its last line has more than 8 KiB")

// Report is the content of a progress file. It is zero for an empty file.
type Report struct {
	// Step is the last step in the file, if HasStep is true.
	Step    uint64
	HasStep bool
	// Phase is the phase that the program is in; empty = none.
	Phase string
	// Unreadable is the last line as it was written, if it has no known form. Step is then that of an
	// earlier line.
	Unreadable string
	// Partial is a last line that seems half-written. The other fields ignore it.
	Partial string
}

// End parses the last Window bytes of a file that has size bytes.
func End(end []byte, size int64) (Report, error) {
	text := string(end)
	if size > Window && text != "" {
		cut := strings.IndexAny(text, lineEnds+"\x00") // the first line lacks its start
		if cut < 0 || strings.TrimSpace(strings.Trim(text[cut:], "\x00")) == "" {
			return Report{}, ErrLongLine
		}
		text = text[cut:]
	}
	return Parse(text), nil
}

// Parse parses the text of a progress file. The report comes from the last line that is not
// half-written. If that line has no step, the latest earlier step is used.
func Parse(text string) Report {
	lines, ended := lastLines(text)
	partial := ""
	if n := len(lines); n > 1 && !ended && isHalfWritten(lines[n-1], lines[n-2]) {
		lines, partial = lines[:n-1], lines[n-1]
	}
	if len(lines) == 0 {
		return Report{}
	}
	last := lines[len(lines)-1]
	r, ok := parseLine(last)
	if !ok {
		r = Report{Unreadable: last}
	}
	r.Partial = partial
	for i := len(lines) - 2; i >= 0 && !r.HasStep; i-- {
		if earlier, ok := parseLine(lines[i]); ok {
			r.Step, r.HasStep = earlier.Step, earlier.HasStep
		}
	}
	return r
}

// lastLines returns up to maxLines last non-blank lines, and whether a line end follows them.
func lastLines(text string) (lines []string, ended bool) {
	// NUL bytes precede the text in a file that was truncated without a seek. Removing them and the
	// byte order mark also turns UTF-16 into ASCII.
	text = strings.ReplaceAll(text, "\x00", "")
	text = strings.TrimPrefix(strings.TrimPrefix(text, "\xff\xfe"), "\xfe\xff")
	if whole := clean(text); strings.HasPrefix(whole, "{") && json.Valid([]byte(whole)) {
		return []string{strings.TrimSpace(text)}, true // an indented object is one report
	}
	for len(lines) < maxLines && text != "" {
		start := strings.LastIndexAny(text, lineEnds) + 1
		if line := text[start:]; clean(line) != "" {
			lines = append(lines, strings.TrimSpace(line))
		} else if len(lines) == 0 {
			ended = true
		}
		text = text[:max(start-1, 0)]
	}
	slices.Reverse(lines)
	return lines, ended
}

// isHalfWritten guesses whether the rest of an unterminated last line is still in the program's
// buffer. The missing line end proves nothing, since progress bars write none. The line before must
// be readable, and the last line must be unreadable, be a prefix of it, or have a lower step.
func isHalfWritten(last, before string) bool {
	previous, ok := parseLine(before)
	if !ok {
		return false
	}
	r, ok := parseLine(last)
	goesBack := r.HasStep && r.Step < previous.Step
	return !ok || strings.HasPrefix(before, last) || goesBack
}
