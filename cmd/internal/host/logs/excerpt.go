package logs

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"sort"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

// A keeper writes a file of marks beside each file of a log. A mark has an offset in the run's
// output, and the time at which the output from there on was written. The first mark gives the
// offset of the file itself. For example, a file of 300 bytes with marks at 1000 and 1200 has the
// bytes from 1000 to 1300. The rotated file belongs before it only if that ends at 1000.
//
// A gap is output that the disk has refused. While it lasts, the file has keeper.GapMode, and
// readers add the note that the keeper could not write.

// runLog is the output of a run at one moment: the rotated file, if there is one, the present one,
// and the end that the disk has refused. Its offsets count from the start of the run.
type runLog []*logPart

type logFile interface {
	io.ReaderAt
	io.Closer
}

// logPart is a contiguous piece of a runLog.
type logPart struct {
	path        string  // of the log's present file; empty for a part in memory
	file, times logFile // the output, and its marks
	from, to    int64   // offsets in the run's output
	marks       int     // the number of marks, at least 1
	modifiedMs  int64
	gapNote     string // the text that readers append during a gap; otherwise empty
	// undated is true if the time of the part is unknown. Writes that fail change a file's time, too.
	undated bool
}

// memoryPart returns output that was written at once.
func memoryPart(from int64, data []byte, unixMs int64) *logPart {
	return &logPart{
		file: inMemory(data), times: inMemory(nil),
		from: from, to: from + int64(len(data)), marks: 1, modifiedMs: unixMs,
	}
}

// gapNoteOf returns the text that readers add to a log whose disk refuses writes.
func gapNoteOf(log io.ReaderAt, info fs.FileInfo) string {
	if info.Mode()&keeper.GapMode == 0 {
		return ""
	}
	return keeper.MissingGapNote(log, info.Size())
}

// unwritten is the end of a run's output that the disk has refused.
type unwritten struct {
	keeper.Unwritten
	endedMs int64
}

func newUnwritten(u *keeper.Unwritten) *unwritten { return &unwritten{*u, time.Now().UnixMilli()} }

// continued appends the unwritten end u to l. If l is empty or does not connect to u, it closes l
// and returns u alone.
func (l runLog) continued(u *unwritten) runLog {
	if len(l) > 0 {
		if overlap := l.size() - u.Offset; 0 <= overlap && overlap <= int64(len(u.Data)) {
			return append(l, memoryPart(l.size(), u.Data[overlap:], u.endedMs))
		}
	}
	l.close()
	return runLog{memoryPart(u.Offset, u.Data, u.endedMs)}
}

var errRotating = errors.New("the log is being rotated")

// openRunLog opens the files of a log. During a rotation it returns errRotating; try again then.
func openRunLog(path string) (runLog, error) {
	present, err := openPart(path)
	if err != nil {
		_, rotatedErr := os.Stat(keeper.RotatedLog(path))
		if rotatedErr == nil && errors.Is(err, fs.ErrNotExist) {
			return nil, errRotating
		}
		return nil, err
	}
	l := runLog{present}
	if older, err := openPart(keeper.RotatedLog(path)); err == nil {
		if older.to == present.from {
			l = runLog{older, present}
		} else {
			runLog{older}.close()
		}
	}
	l[0].path = path
	if atPath, err := os.Stat(path); err != nil || !isSameFile(atPath, present.file.(*os.File)) {
		l.close()
		return nil, errRotating
	}
	if present.gapNote != "" {
		_, lastMs := present.mark(present.marks - 1)
		note := memoryPart(present.to, []byte(present.gapNote), lastMs)
		note.undated = true
		l = append(l, note)
	}
	return l, nil
}

// beginning returns the first file of a log that has been rotated more than once, if it has an
// offset that l lacks. Otherwise it returns nil. The caller closes the result.
func (l runLog) beginning(offset int64) runLog {
	if offset >= l[0].from || l[0].path == "" {
		return nil
	}
	first, err := openPart(keeper.FirstLog(l[0].path))
	if err != nil {
		return nil
	}
	if offset >= first.to || first.to > l[0].from {
		runLog{first}.close()
		return nil
	}
	return runLog{first}
}

// openRegular refuses links and FIFOs, which a program may have put in the place of its log.
func openRegular(path string) (*os.File, fs.FileInfo, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		_ = f.Close()
		return nil, nil, cmp.Or(err, fmt.Errorf("%s is not a regular file", path))
	}
	return f, info, nil
}

func openPart(path string) (*logPart, error) {
	file, info, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	p := &logPart{file: file, times: inMemory(nil), marks: 1, modifiedMs: info.ModTime().UnixMilli()}
	p.gapNote = gapNoteOf(file, info)
	p.undated = info.Mode()&keeper.GapMode != 0
	if times, timesInfo, err := openRegular(keeper.TimesOf(path)); err == nil {
		stored := int(timesInfo.Size() / keeper.MarkBytes)
		p.times = times
		p.marks = max(stored, 1)
		p.undated = p.undated && stored == 0
	}
	p.from, _ = p.mark(0)
	p.to = p.from + info.Size()
	return p, nil
}

// mark returns the mark with an index. A log without marks counts as written at once.
func (p *logPart) mark(i int) (offset, unixMs int64) {
	var b [keeper.MarkBytes]byte
	if _, err := p.times.ReadAt(b[:], int64(i)*keeper.MarkBytes); err != nil {
		return p.from, p.modifiedMs
	}
	offset = int64(min(binary.LittleEndian.Uint64(b[:]), bounds.MaxOffset))
	unixMs = int64(binary.LittleEndian.Uint64(b[8:]))
	return offset, unixMs
}

// searchMarks returns the index of the first mark that matches, or p.marks, like sort.Search.
func (p *logPart) searchMarks(matches func(offset, unixMs int64) bool) int {
	return sort.Search(p.marks, func(i int) bool { return matches(p.mark(i)) })
}

func (l runLog) close() {
	for _, p := range l {
		_ = p.file.Close()
		_ = p.times.Close()
	}
}

func (l runLog) size() int64 { return l[len(l)-1].to }

// ReadAt implements io.ReaderAt.
func (l runLog) ReadAt(b []byte, offset int64) (n int, err error) {
	for _, p := range l {
		at := offset + int64(n)
		if at < p.from || at >= p.to {
			continue
		}
		wanted := int(min(int64(len(b)-n), p.to-at))
		got, err := p.file.ReadAt(b[n:n+wanted], at-p.from)
		n += got
		if err != nil {
			return n, err
		}
	}
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// read returns the part of [from, to) that is kept, or its first MaxExcerpt bytes.
func (l runLog) read(from, to int64) (*musterv1.Excerpt, error) {
	from = min(max(from, l[0].from), l.size())
	length := min(to-from, l.size()-from, bounds.MaxExcerpt)
	e := &musterv1.Excerpt{Offset: from, Size: l.size(), Data: make([]byte, max(length, 0))}
	_, err := l.ReadAt(e.Data, from)
	return e, err
}

// readMarked reads [from, to) with its marks. Beyond bounds.MaxMarks, it omits the oldest output.
func (l runLog) readMarked(from, to int64) (*musterv1.Excerpt, error) {
	var marks, times []int64
	start := to
	for _, p := range slices.Backward(l) {
		i := p.searchMarks(func(offset, _ int64) bool { return offset >= to })
		for ; i > 0 && start > from && len(marks) < bounds.MaxMarks; i-- {
			if offset, at := p.mark(i - 1); offset < start {
				start = offset
				marks = append(marks, offset)
				times = append(times, at)
			}
		}
	}
	slices.Reverse(marks)
	slices.Reverse(times)
	e, err := l.read(max(from, start), to)
	e.Marks, e.UnixMs = marks, times
	return e, err
}

// offsetAfter returns the offset of the first write after a time.
func (l runLog) offsetAfter(unixMs int64) int64 {
	for _, p := range l {
		i := p.searchMarks(func(_, at int64) bool { return at > unixMs })
		if i < p.marks && !p.undated {
			offset, _ := p.mark(i)
			return min(offset, p.to)
		}
	}
	return l.size()
}

// gapLeadMs must be shorter than the period of output that the leader shows before a failure.
const gapLeadMs = 5000

// redateGap dates the note of a gap at the end of an excerpt to at most gapLeadMs before a time.
// Else the output around a failure would omit a long gap's note, and the rank would seem silent.
func redateGap(e *musterv1.Excerpt, unixMs int64) {
	note := keeper.GapNote[1:] // without its leading newline
	if len(e.Marks) == 0 || !bytes.HasSuffix(e.Data, []byte(note)) {
		return
	}
	start := e.Offset + int64(len(e.Data)-len(note))
	at := min(max(e.UnixMs[len(e.UnixMs)-1], unixMs-gapLeadMs), unixMs)
	before, _ := slices.BinarySearch(e.Marks, start)
	first := max(before+1-bounds.MaxMarks, 0) // leaves room for the note's mark
	e.Marks = append(e.Marks[first:before], start)
	e.UnixMs = append(e.UnixMs[first:before], at)
}

// excerpt returns the output that a query selects.
func (l runLog) excerpt(q *musterv1.OutputQuery) (*musterv1.Excerpt, error) {
	switch {
	case q.GetUntilUnixMs() != 0:
		to := l.offsetAfter(q.UntilUnixMs)
		e, err := l.readMarked(to-bounds.MaxExcerpt, to)
		redateGap(e, q.UntilUnixMs)
		return e, err
	case q.LastLines != nil:
		kept := io.NewSectionReader(l, l[0].from, l.size()-l[0].from)
		if _, err := seekLines(kept, int(q.GetLastLines())); err != nil {
			return nil, err
		}
		at, _ := kept.Seek(0, io.SeekCurrent)
		return l.read(l[0].from+at, l.size())
	}
	if first := l.beginning(q.GetOffset()); first != nil {
		defer first.close()
		e, err := first.read(q.GetOffset(), first.size())
		e.Size = l.size()
		return e, err
	}
	return l.read(q.GetOffset(), l.size())
}
