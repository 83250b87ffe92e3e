package output

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"golang.org/x/sys/unix"
)

// A gap is the part of a log that its disk refused. In the log it consists of GapNote, a line with
// the number of lost bytes, and the last output before the disk accepted writes again.
//
// GapNote itself may not fit on the disk. So the file has GapMode during a gap, which needs no
// space, and readers add the part of the note that the file lacks. The keeper later writes the
// same bytes at the same offset.

const (
	// NotePrefix begins each line that Muster adds to the output of a program.
	NotePrefix = "[muster: "
	// GapNote begins a gap. Readers of all releases must agree on its text.
	GapNote = "\n" + NotePrefix + "the log is incomplete from here on: its disk refused to write]\n"
	// GapMode is the sticky bit, which has no other meaning for a file.
	GapMode = fs.ModeSticky

	// tailBytes is how much of the last output of a gap stays in memory. With its notes, it fits into
	// the end of a log that the servers keep.
	tailBytes = 8 << 10
	// noteBytes is more than both notes of a gap take.
	noteBytes = 256
)

// Unwritten is the end of a log that did not reach its disk.
type Unwritten struct {
	// Offset is the number of bytes that precede Data, as in the marks of the log.
	Offset int64
	// Data is empty if the disk accepted writes again.
	Data []byte
}

// MissingGapNote returns the text that must be appended to a log so that it ends with GapNote.
func MissingGapNote(log io.ReaderAt, size int64) string {
	last := make([]byte, min(size, int64(len(GapNote))))
	if _, err := log.ReadAt(last, size-int64(len(last))); err != nil && len(last) > 0 {
		return GapNote
	}
	end := "\n" + string(last)     // an empty log is at the start of a line
	for n := len(GapNote); ; n-- { // ends at 0 at the latest, since "" is a suffix of any text
		if strings.HasSuffix(end, GapNote[:n]) {
			return GapNote[n:]
		}
	}
}

type gap struct {
	err  error
	lost int64  // bytes before tail
	tail []byte // the last output
}

// overflows reports whether more output would displace a part of the tail. g may be nil.
func (g *gap) overflows(more int) bool { return g != nil && len(g.tail)+more > tailBytes }

// add appends output to the tail, and counts the bytes that it displaces as lost.
func (g *gap) add(p []byte) {
	if surplus := len(p) - 2*tailBytes; surplus > 0 { // keeps the buffer small
		g.lost += int64(len(g.tail) + surplus)
		g.tail = g.tail[:0]
		p = p[surplus:]
	}
	g.tail = append(g.tail, p...)
	g.shorten(tailBytes)
}

// shorten cuts the tail to its last n bytes or fewer. It cuts at the start of a line if it can.
func (g *gap) shorten(n int) {
	surplus := len(g.tail) - n
	if surplus <= 0 {
		return
	}
	restOfLine := bytes.IndexByte(g.tail[surplus-1:len(g.tail)-1], '\n')
	surplus += max(restOfLine, 0) // -1 means that the cut is in the last line
	g.lost += int64(surplus)
	kept := copy(g.tail, g.tail[surplus:])
	g.tail = g.tail[:kept]
}

// note returns the line that follows GapNote.
func (g *gap) note() string {
	cause := g.err
	if withPath := new(fs.PathError); errors.As(cause, &withPath) {
		cause = withPath.Err
	}
	return fmt.Sprintf("%s%d bytes of output are lost here: %.80v]\n", NotePrefix, g.lost, cause)
}

func (f *rotatingFile) beginGap(err error) {
	f.gap = &gap{err: err}
	f.setGapMode(true)
}

// setGapMode sets or clears GapMode. It skips a log without marks, which no agent reads.
func (f *rotatingFile) setGapMode(on bool) {
	if f.file == nil || f.flagged == on || f.times.path == "" || !f.info.Mode().IsRegular() {
		return
	}
	mode := f.info.Mode().Perm()
	if on {
		mode |= GapMode
	}
	if f.file.Chmod(mode) == nil {
		f.flagged = on
	}
}

// endGap writes the notes and the tail, as far as the disk accepts them. GapMode is cleared
// only while the file ends with GapNote, so readers always find the note once.
func (f *rotatingFile) endGap() {
	if _, err := f.write([]byte(MissingGapNote(f.file, f.size))); err != nil {
		f.setGapMode(true) // the file may be new
		return
	}
	f.setGapMode(false)
	f.times.mark()
	note, tail := f.gap.note(), f.gap.tail
	n, err := f.write(append([]byte(note), tail...))
	switch {
	case err == nil:
		f.gap = nil
	case n < len(note):
		f.setGapMode(true)
	default:
		f.beginGap(err)
		f.gap.add(tail[n-len(note):])
	}
}

// overwriteEnd replaces the end of the file with the notes and the tail of the gap, which needs no
// new disk space. That would confuse readers that count offsets, so it is only for logs without
// marks.
func (f *rotatingFile) overwriteEnd() {
	if f.file == nil || !f.info.Mode().IsRegular() {
		return
	}
	g := f.gap
	g.shorten(int(min(tailBytes, f.size/2)))
	start := max(f.size-int64(len(g.tail)+noteBytes), 0)
	g.lost += f.size - start
	text := append([]byte(GapNote+g.note()), g.tail...)
	if _, err := unix.FcntlInt(f.file.Fd(), unix.F_SETFL, 0); err != nil { // with O_APPEND, pwrite appends
		return
	}
	if n, _ := unix.Pwrite(int(f.file.Fd()), text, start); n > 0 {
		_ = f.file.Truncate(start + int64(n))
	}
}
