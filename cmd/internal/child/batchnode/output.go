package batchnode

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"muster/cmd/internal/child/keeper"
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
	// These are for a job with an upload: see output_upload.go. twin may be nil.
	hasLanded bool
	twin      *os.File
}

// openOutput opens a file, and truncates it unless appends is set. Like Slurm 24.11, it creates
// missing directories, and always uses O_APPEND. report receives the first write error.
func openOutput(path string, appends bool, umask uint32, report func(error)) (*outputFile, error) {
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if !appends {
		flags |= os.O_TRUNC
	}
	file, err := os.OpenFile(path, flags, os.FileMode(0o666&^umask))
	if errors.Is(err, os.ErrNotExist) {
		dir, _ := filepath.Split(path) // Dir would resolve ".." without regard to links
		err = os.MkdirAll(dir, os.FileMode(0o777&^umask))
		if err != nil {
			return nil, fmt.Errorf("cannot create the directory of the output file %q: %s", path, whyNotOpened(err))
		}
		file, err = os.OpenFile(path, flags, os.FileMode(0o666&^umask))
	}
	if err != nil {
		return nil, fmt.Errorf("cannot write the output file %q: %s", path, whyNotOpened(err))
	}
	return &outputFile{file: file, report: report}, nil
}

// whyNotOpened describes an error of package os without its path. It names the user who lacks a
// permission, since a job may run as another one than its submitter.
func whyNotOpened(err error) string {
	why := fmt.Sprint(errors.Unwrap(err))
	if !errors.Is(err, os.ErrPermission) {
		return why
	}
	name := cmp.Or(ownUserName(), fmt.Sprint(os.Getuid()))
	return fmt.Sprintf("%s for the Unix user %s; choose another path, or ask an operator to set your --unix-user", why, name)
}

func (f *outputFile) Write(p []byte) (int, error) {
	_, err := f.file.Write(p)
	f.check(err)
	if f.twin != nil {
		_, err = f.twin.Write(p)
		f.check(err)
	}
	return len(p), nil
}

// close may report an error too, since NFS finds a full disk only then.
func (f *outputFile) close() {
	f.check(f.file.Close())
	if f.twin != nil {
		f.check(f.twin.Close())
	}
}

func (f *outputFile) check(err error) {
	if err != nil {
		f.once.Do(func() { f.report(err) })
	}
}

// realPath returns the path of a regular file without its links, and "" for any other. A link such
// as /dev/fd/1 would mean another file to the keeper.
func (f *outputFile) realPath() string {
	info, err := f.file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	path, _ := filepath.EvalSymlinks(f.file.Name())
	return path
}

// scriptOutput copies the output of the script to its files, and to the log of the rank.
type scriptOutput struct {
	// stdout and stderr are the ends of pipes. They are one pipe if both go to one file, which keeps
	// their order.
	stdout, stderr *os.File
	copies         sync.WaitGroup
	readers        []*os.File
}

// openScriptOutput opens the files of --output and --error, and tells the keeper which of them has
// the standard error.
func (n *node) openScriptOutput() (*scriptOutput, error) {
	names := n.names()
	outputName, errorName := names.Expand(n.batch.Output), names.Expand(n.batch.Error)
	o := &scriptOutput{}
	file, err := n.openFileOfScript(outputName, n.appendsTo(n.batch.Output))
	if err != nil {
		return nil, err
	}
	o.stdout, err = o.pipeTo(file, n.secrets)
	if err != nil {
		return nil, err
	}
	o.stderr = o.stdout
	if errorName != "" && errorName != outputName {
		file, err = n.openFileOfScript(errorName, n.appendsTo(n.batch.Error))
		if err != nil {
			return nil, err
		}
		o.stderr, err = o.pipeTo(file, n.secrets)
	}
	n.keeper.report(keeper.Report{EndingFile: []byte(file.realPath())})
	return o, err
}

// appendsTo reports whether the script keeps the content of a file with some pattern. A file under
// the default name may stem from another cluster, whose jobs had the same numbers.
func (n *node) appendsTo(pattern string) bool {
	isDefault := pattern == slurm.DefaultOutput || pattern == slurm.DefaultArrayOutput
	return n.batch.Append || isDefault || slurm.KeepsEarlierAttempts(n.cfg.Attempt, n.batch.Variables["SLURM_OPEN_MODE"])
}

func (n *node) openFileOfScript(name string, appends bool) (*outputFile, error) {
	if name == "none" || name == "/dev/stdout" || name == "/dev/stderr" { // the log gets it anyway
		name = os.DevNull
	}
	warn := func(err error) {
		fmt.Printf("muster: warning: output is missing in a file: %v\n", err)
		withoutPath := cmp.Or(errors.Unwrap(err), err)
		n.keeper.report(keeper.Report{WriteError: withoutPath.Error()})
	}
	dir, _ := os.Getwd() // only a job with an upload needs it
	l := landingOf(dir, os.Getenv(uploadVariable), n.batch.SubmitDir)
	file, err := l.open("", name, appends, noUmask, warn)
	if err == nil && l.concerns(name) && !file.hasLanded {
		fmt.Print(slurm.OutputDirRecord(dir))
	}
	return file, err
}

// pipeTo returns the write end of a pipe, and copies its content to a file and to the log.
func (o *scriptOutput) pipeTo(file *outputFile, secrets []string) (*os.File, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	o.readers = append(o.readers, reader)
	o.copies.Go(func() {
		defer file.close()
		masked := keeper.NewRedactor(file, secrets)
		copyAll(io.MultiWriter(masked, os.Stdout), reader) // the keeper masks the log
		masked.Flush()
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
