package batchnode

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"muster/cmd/internal/slurm"
)

const (
	// readSize is how much of a pipe is read at once. It is also where a line without an end is cut.
	readSize = 64 << 10
	// drainTimeout is how long a pipe is read after its writers were killed. An unkillable process may
	// keep the pipe open for ever.
	drainTimeout = 5 * time.Second
	// noUmask leaves the mode of a new file to the umask of this process.
	noUmask = 0
)

// outputFile is a file of the user. An error in writing it ends no program, and is reported once.
type outputFile struct {
	file   *os.File
	report func(error)
	once   sync.Once
}

// openOutput opens a file, and truncates it unless appends is set. Like Slurm, it always uses
// O_APPEND. report receives the first write error.
func openOutput(path string, appends bool, umask uint32, report func(error)) (*outputFile, error) {
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if !appends {
		flags |= os.O_TRUNC
	}
	file, err := os.OpenFile(path, flags, os.FileMode(0o666&^umask))
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("cannot create the output file %q: create its directory first", path)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot write the output file %q: %v", path, errors.Unwrap(err))
	}
	return &outputFile{file: file, report: report}, nil
}

func (f *outputFile) Write(p []byte) (int, error) {
	if _, err := f.file.Write(p); err != nil {
		f.once.Do(func() { f.report(err) })
	}
	return len(p), nil
}

// scriptOutput copies the output of the script to its files, and to the log of the rank.
type scriptOutput struct {
	// stdout and stderr are the ends of pipes. They are one pipe if both go to one file, which keeps
	// their order.
	stdout, stderr *os.File
	copies         sync.WaitGroup
	readers        []*os.File
}

func openScriptOutput(b slurm.Batch, names slurm.Names) (o *scriptOutput, err error) {
	o = &scriptOutput{}
	outputPath, errorPath := names.Expand(b.Output), names.Expand(b.Error)
	o.stdout, err = o.pipeTo(outputPath, b.Append)
	if err != nil {
		return nil, err
	}
	o.stderr = o.stdout
	if errorPath != "" && errorPath != outputPath {
		o.stderr, err = o.pipeTo(errorPath, b.Append)
	}
	return o, err
}

func (o *scriptOutput) pipeTo(path string, appends bool) (*os.File, error) {
	if path == "none" || path == "/dev/stdout" || path == "/dev/stderr" { // the log gets it anyway
		path = os.DevNull
	}
	warn := func(err error) { fmt.Printf("muster: warning: output is missing in a file: %v\n", err) }
	file, err := openOutput(path, appends, noUmask, warn)
	if err != nil {
		return nil, err
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	o.readers = append(o.readers, reader)
	o.copies.Go(func() {
		defer file.file.Close()
		copyAll(io.MultiWriter(file, os.Stdout), reader)
	})
	return writer, nil
}

// notef adds a line of Muster to the standard error of the script.
func (o *scriptOutput) notef(format string, args ...any) {
	fmt.Fprintln(o.stderr, "muster:", strings.TrimSpace(fmt.Sprintf(format, args...)))
}

// close returns when the files have all output.
func (o *scriptOutput) close() {
	_ = o.stdout.Close()
	_ = o.stderr.Close()
	drain(o.readers, &o.copies)
}

// drain gives the readers a deadline, and waits for the goroutines that copy from them.
func drain(readers []*os.File, copies *sync.WaitGroup) {
	for _, reader := range readers {
		_ = reader.SetReadDeadline(time.Now().Add(drainTimeout))
	}
	copies.Wait()
}

// copyAll copies a pipe until its end, and ignores write errors. It extends the deadline of drain
// once, since a slow destination may have used up the time while the pipe still holds output.
func copyAll(to io.Writer, pipe *os.File) {
	defer pipe.Close()
	buffer := make([]byte, readSize)
	extended := false
	for {
		n, err := pipe.Read(buffer)
		if n > 0 {
			_, _ = to.Write(buffer[:n])
		}
		if errors.Is(err, os.ErrDeadlineExceeded) && !extended {
			extended = true
			_ = pipe.SetReadDeadline(time.Now().Add(time.Second))
		} else if err != nil {
			return
		}
	}
}

// lineWriter passes on whole lines, so that those of several tasks do not mix.
type lineWriter struct {
	to io.Writer
	// label begins each line, such as " 3: ". Without one, a progress bar's CR ends a line too.
	label   string
	partial []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.partial = append(w.partial, p...)
	end := bytes.LastIndexByte(w.partial, '\n') + 1
	if w.label == "" {
		end += bytes.LastIndexByte(w.partial[end:], '\r') + 1
	}
	if len(w.partial)-end >= readSize {
		end = len(w.partial)
	}
	w.pass(end)
	return len(p), nil
}

// pass writes the first end bytes of w.partial, with their labels, and keeps the rest.
func (w *lineWriter) pass(end int) {
	text := w.partial[:end]
	if w.label != "" {
		text = nil
		for line := range bytes.Lines(w.partial[:end]) {
			text = append(text, w.label...)
			text = append(text, bytes.TrimSuffix(line, []byte("\n"))...)
			text = append(text, '\n')
		}
	}
	if len(text) > 0 {
		_, _ = w.to.Write(text)
	}
	w.partial = w.partial[:copy(w.partial, w.partial[end:])]
}
