package agent

import (
	"io"
	"regexp"
	"strings"

	"muster/cmd/internal/keeper"
)

const (
	lastLines     = 20
	lastLineBytes = 4 << 10
)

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

// lastBytesOf returns the end of a file, and whether there is more before it.
func lastBytesOf(path string, most int64) (end []byte, cut bool) {
	f, info, err := openRegular(path)
	if err != nil {
		return nil, false
	}
	defer f.Close()
	size := info.Size()
	start := max(0, size-most)
	end = make([]byte, size-start)
	n, err := f.ReadAt(end, start)
	if err != nil && err != io.EOF {
		return nil, false
	}
	return end[:n], start > 0
}

// escapes are the sequences that set colours and move the cursor of a terminal.
var escapes = regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[@-Z\\^_])`)

// LastLines are the last lines of some output as a terminal would show them, at most 20 and 4 KiB,
// as valid UTF-8. Blank lines at the end do not count, since the last line gives the reason of a
// failure. cut says that the output began before the first byte.
func LastLines(output []byte, cut bool) string {
	text := strings.ToValidUTF8(string(output), "\uFFFD")
	text = strings.ReplaceAll(text, "\x00", "\uFFFD")
	text = escapes.ReplaceAllString(text, "")
	lines := strings.SplitAfter(text, "\n")
	for i, line := range lines {
		line, end := strings.CutSuffix(line, "\n")
		line = strings.TrimRight(line, "\r")
		if lines[i] = line[strings.LastIndexByte(line, '\r')+1:]; end {
			lines[i] += "\n"
		}
	}
	for len(lines) > 0 && strings.TrimSpace(lines[len(lines)-1]) == "" {
		lines = lines[:len(lines)-1]
	}
	if cut && len(lines) > 1 {
		lines = lines[1:]
	}
	text = strings.Join(lines[max(0, len(lines)-lastLines):], "")
	if len(text) > lastLineBytes {
		text = strings.ToValidUTF8(text[len(text)-lastLineBytes:], "")
	}
	return text
}
