package terminal

import (
	"bytes"
	"io"
	"regexp"
	"slices"
	"sync"
	"unicode/utf8"
)

// controls matches control sequences, and control characters other than backspace, tab and line
// ends. Its group is a sequence that only sets a colour or clears the line.
var controls = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(\x1b\[[0-9;:]*[mK])|\x1b\[[0-?]*[ -/]*[@-~]|[\x00-\x07\x0b\x0c\x0e-\x1f\x7f-\x9f]`)
})

// maxSequence bounds an incomplete control sequence that waits for its end.
const maxSequence = 64

// terminalGuard removes the control sequences with which the program of another person could set
// the reader's clipboard, or make the terminal type.
type terminalGuard struct {
	to   io.Writer
	held []byte // an incomplete sequence or character
}

// Guarded wraps w in a terminalGuard if destination, where w's output ends up, is a terminal.
func Guarded(w, destination io.Writer) io.Writer {
	if !IsTerminal(destination) {
		return w
	}
	return &terminalGuard{to: w}
}

// Write filters p. It holds back an incomplete sequence or character at the end for the next call.
func (g *terminalGuard) Write(p []byte) (int, error) {
	text := slices.Concat(g.held, p)
	end := len(text)
	for i := end - 1; i >= max(len(text)-maxSequence, 0); i-- {
		isOpenSequence := text[i] == '\x1b' && len(bytes.TrimLeft(text[i+1:], "[0123456789;:?")) == 0
		if !utf8.FullRune(text[i:]) || isOpenSequence {
			end = i
		}
	}
	g.held = text[end:]
	valid := bytes.ToValidUTF8(text[:end], []byte("\uFFFD"))
	_, err := g.to.Write(controls().ReplaceAll(valid, []byte("$1"))) // $1 keeps the harmless sequences.
	return len(p), err
}
