package logs

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	lastLines     = 20
	lastLineBytes = 4 << 10
)

// LastLines returns the last lines of a rank that has ended, with a note if its log is incomplete.
// It keeps the output that the disk refused until the servers have it.
func (k *Tracker) LastLines(rank *client.Rank, status keeper.Status) string {
	lines := k.output.LastLines(rank.Order)
	if status.LogError == "" {
		return lines
	}
	cause := status.LogError[strings.LastIndexByte(status.LogError, ':')+1:] // without the path
	note := fmt.Sprintf("%sthe log is incomplete: %.80s]\n", keeper.NotePrefix, strings.TrimSpace(cause))
	if status.Unwritten == nil { // an older keeper saves no refused output, so the note goes last
		const cut = false
		return LastLines([]byte(strings.TrimSuffix(lines, "\n")+"\n"+note), cut)
	}
	if t := k.trackedRun(rank.Number); t != nil && len(status.Unwritten.Data) > 0 {
		t.unwritten.Store(newUnwritten(status.Unwritten))
		if tail := k.endOf(t); tail != nil {
			lines = LastLines(tail.Data, tail.Offset > 0)
		}
	}
	if strings.Contains(lines, keeper.NotePrefix) {
		return lines
	}
	// The note and the final newline count toward the limits.
	split := strings.SplitAfter(strings.TrimSuffix(lines, "\n"), "\n")
	return note + lastOf(split, lastLines-1, lastLineBytes-len(note)-1) + "\n"
}

// endOf returns the last lastLineBytes of a run's output, or nil if they cannot be read.
func (k *Tracker) endOf(t *tracked) *musterv1.Excerpt {
	l, err := k.openLog(t.run)
	if err != nil {
		return nil
	}
	defer l.close()
	e, err := l.read(l.size()-lastLineBytes, l.size())
	if err != nil {
		return nil
	}
	return e
}

// lastLinesOf reads the last lines of a log: at most 20 and 4 KiB, also from the file that was
// rotated last.
func lastLinesOf(path string) string {
	output, cut := lastBytesOf(path, lastLineBytes)
	if !cut {
		var older []byte
		older, cut = lastBytesOf(keeper.RotatedLog(path), lastLineBytes)
		output = append(older, output...)
	}
	return LastLines(output, cut)
}

// lastBytesOf returns up to maxBytes from the end of a file, followed by a note if the disk has
// refused further output. cut reports whether earlier bytes were omitted.
func lastBytesOf(path string, maxBytes int64) (end []byte, cut bool) {
	f, info, err := openRegular(path)
	if err != nil {
		return nil, false
	}
	defer f.Close()
	size := info.Size()
	start := max(0, size-maxBytes)
	end = make([]byte, size-start)
	n, err := f.ReadAt(end, start)
	if err != nil && err != io.EOF {
		return nil, false
	}
	return append(end[:n], gapNoteOf(f, info)...), start > 0
}

// escapes are the sequences that set colours and move the cursor of a terminal.
var escapes = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[@-Z\\^_])`)
})

// LastLines returns the last lines of output as a terminal would show them: at most 20 lines and 4
// KiB of valid UTF-8. It drops trailing blank lines, since the last line should explain a failure.
// cut means that output may begin in mid-line; that line is dropped if others follow.
func LastLines(output []byte, cut bool) string {
	text := strings.ToValidUTF8(string(output), "\uFFFD")
	text = strings.ReplaceAll(text, "\x00", "\uFFFD")
	text = escapes().ReplaceAllString(text, "")
	lines := strings.SplitAfter(text, "\n")
	for i, line := range lines {
		line, hasNewline := strings.CutSuffix(line, "\n")
		line = strings.TrimRight(line, "\r")
		lines[i] = line[strings.LastIndexByte(line, '\r')+1:] // such as the last state of a progress bar
		if hasNewline {
			lines[i] += "\n"
		}
	}
	for len(lines) > 0 && strings.TrimSpace(lines[len(lines)-1]) == "" {
		lines = lines[:len(lines)-1]
	}
	if cut && len(lines) > 1 {
		lines = lines[1:]
	}
	return lastOf(lines, lastLines, lastLineBytes)
}

// lastOf joins the last lines, up to a number of lines and bytes.
func lastOf(lines []string, mostLines, mostBytes int) string {
	text := strings.Join(lines[max(0, len(lines)-mostLines):], "")
	if len(text) > mostBytes {
		text = strings.ToValidUTF8(text[len(text)-mostBytes:], "")
	}
	return text
}
