package terminal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/logs"
	musterv1 "muster/proto/muster/v1"
)

// Output passes the output of ranks through pipes to the console of `muster run`. It needs no
// disk. It implements logs.Output.
type Output struct {
	console  *Console
	quiet    func(rank uint32) bool // not shown
	logDir   string                 // keeps the output too; empty = nowhere
	logBytes int64                  // at which a log is rotated; 0 = never
	stdin    *os.File               // for rank 0; nil = none
	tty      bool                   // rank 0 gets a terminal
	shared   bool                   // the cluster gets the end of the output
	secrets  []string               // replaced with *** wherever the output goes

	mu      sync.Mutex
	readers map[uint32]*rankOutput
	typed   chan []byte // the standard input, once a rank has had a terminal
}

// OutputConfig says where the output of the ranks goes.
type OutputConfig struct {
	Stdin          *os.File // for rank 0; nil = none
	Stdout, Stderr io.Writer
	Ranks          uint32   // on this machine
	Tag            bool     // each line begins with its rank
	Quiet          []uint32 // ranks that are not shown
	TTY            bool     // rank 0 gets a terminal, and only that is shown
	LogDir         string   // keeps the output too; empty = nowhere
	LogBytes       int64    // at which a log is rotated; 0 = never
	Shared         bool     // the cluster gets the end of the output
	Secrets        []string // replaced with *** wherever the output goes; see keeper.SecretLines
}

// NewOutput returns the output of one job.
func NewOutput(cfg OutputConfig) *Output {
	tag := RankTag
	if !cfg.Tag {
		tag = func(uint32) string { return "" }
	}
	return &Output{
		console: NewConsole(cfg.Stdout, cfg.Stderr, cfg.Ranks, tag),
		quiet:   func(rank uint32) bool { return cfg.TTY || slices.Contains(cfg.Quiet, rank) },
		logDir:  cfg.LogDir, logBytes: cfg.LogBytes, stdin: cfg.Stdin, tty: cfg.TTY, shared: cfg.Shared,
		secrets: cfg.Secrets,
		readers: map[uint32]*rankOutput{},
	}
}

// NoReader returns a channel that is closed when a reader has gone, as after `| head`.
func (o *Output) NoReader() <-chan struct{} { return o.console.noReader }

// Failure returns why the output is incomplete; nil if it is not.
func (o *Output) Failure() error { return o.console.Failure() }

// Message prints a line of Muster's own to standard error, apart from the lines of ranks. It waits
// while the reader of the output has paused.
func (o *Output) Message(line string) {
	o.console.mu.Lock()
	defer o.console.mu.Unlock()
	s := o.console.errs
	if s.drawn > 0 {
		s.redraw([]byte(line + "\n"))
		return
	}
	s.endOpen()
	_, _ = fmt.Fprintln(s.file, line) // a failure loses no output of a rank, so the job goes on
}

// rankOutput is what a rank writes.
type rankOutput struct {
	out, errs lastBytes
	recent    *logs.Recent // nil unless the output is shared
	reading   sync.WaitGroup
	read      chan struct{} // closed when all output has been read
}

const (
	// Patience is how long to wait for the remaining output of a rank that has ended. The reader of
	// the console may have paused, or a process that cannot be killed may hold the pipe.
	Patience = time.Second
	// sameTime is the interval within which the order of writes to two pipes is unknown.
	sameTime = 50 * time.Millisecond
	// pipeBytes is more than the default of 64 KiB, so that writers wait less often.
	pipeBytes = 256 << 10
)

// Open returns pipes or a terminal for a rank that is about to start. The string is always empty.
func (o *Output) Open(order *musterv1.SpawnOrder) (string, *keeper.Files, error) {
	rank := order.GetProc().GetRank()
	r := &rankOutput{read: make(chan struct{})}
	var sinks []io.Writer
	if o.shared {
		r.recent = &logs.Recent{}
		sinks = append(sinks, r.recent)
	}
	closeLog := func() {}
	if o.logDir != "" {
		log, err := logs.OpenLog(o.logDir, rank, o.logBytes)
		if err != nil {
			return "", nil, err
		}
		sinks = append(sinks, log)
		closeLog = func() { o.console.fail(log.Close()) } // A nil error records nothing.
	}
	open := o.openPipes
	if o.tty && rank == 0 {
		open = o.openTerminal
	}
	files, err := open(rank, r, sinks)
	go func() {
		r.reading.Wait()
		closeLog()
		close(r.read)
	}()
	if err != nil {
		return "", nil, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.readers[rank] = r
	return "", files, nil
}

func (o *Output) openTerminal(_ uint32, r *rankOutput, sinks []io.Writer) (*keeper.Files, error) {
	o.mu.Lock()
	if o.typed == nil && o.stdin != nil {
		o.typed = readInput(o.stdin)
	}
	stdin, typed := o.stdin, o.typed
	o.mu.Unlock()
	r.reading.Add(1)
	out := o.redactorFor(append(sinks, &r.out, o.console.raw()))
	files, err := openTerminal(stdin, typed, out, func() {
		out.Flush()
		r.reading.Done()
	})
	if err != nil {
		r.reading.Done()
	}
	return files, err
}

func (o *Output) openPipes(rank uint32, r *rankOutput, sinks []io.Writer) (*keeper.Files, error) {
	stdin, err := o.openStdin(rank)
	if err != nil {
		return nil, err
	}
	files := &keeper.Files{Stdin: stdin}
	files.StdoutReader, files.Stdout, err = keeper.Pipe()
	if err != nil {
		return nil, errors.Join(err, stdin.Close())
	}
	files.StderrReader, files.Stderr = files.StdoutReader, files.Stdout
	c := o.console
	if c.out != c.errs { // else one pipe keeps the order
		files.StderrReader, files.Stderr, err = keeper.Pipe()
		if err != nil {
			return nil, errors.Join(err, stdin.Close(), files.Stdout.Close(), files.StdoutReader.Close())
		}
		o.copy(rank, r, files.StderrReader, c.errs, append(slices.Clip(sinks), &r.errs))
	}
	o.copy(rank, r, files.StdoutReader, c.out, append(slices.Clip(sinks), &r.out))
	return files, nil
}

// copy starts to copy a pipe to the sinks and, unless the rank is quiet, to the screen.
func (o *Output) copy(rank uint32, r *rankOutput, from *os.File, to *screen, sinks []io.Writer) {
	growPipe(from)
	s := to.stream(rank)
	if !o.quiet(rank) && !isDevNull(to.file) {
		sinks = append(sinks, s)
	}
	r.reading.Go(func() {
		defer from.Close()
		defer s.Close()
		out := o.redactorFor(sinks)
		_, _ = io.CopyBuffer(out, &batchReader{pipe: from}, make([]byte, pipeBytes))
		out.Flush()
	})
}

// redactorFor returns the writer for one stream of a rank. Without secrets, it passes each write on
// without reading or copying it.
func (o *Output) redactorFor(sinks []io.Writer) *keeper.Redactor {
	return keeper.NewRedactor(io.MultiWriter(sinks...), o.secrets)
}

// batchReader pauses briefly before a read while a program floods the pipe, so that data piles up.
// Otherwise each write would have to wake the reader, which slows the program down.
type batchReader struct {
	pipe *os.File
	last int // bytes of the previous read
}

func (r *batchReader) Read(p []byte) (n int, err error) {
	const flood, pause = 4 << 10, 50 * time.Microsecond
	if r.last >= flood && r.last < len(p)/4 {
		sleepBriefly(pause)
	}
	r.last, err = r.pipe.Read(p)
	return r.last, err
}

// Recent returns the output of the latest run of a rank; nil if it is not shared.
func (o *Output) Recent(rank uint32) *logs.Recent {
	o.mu.Lock()
	defer o.mu.Unlock()
	if r := o.readers[rank]; r != nil {
		return r.recent
	}
	return nil
}

// Close implements logs.Output.
func (o *Output) Close(string) {}

// openStdin returns a duplicate of standard input for rank 0, unless that input is a terminal. In
// all other cases it opens /dev/null.
func (o *Output) openStdin(rank uint32) (*os.File, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if rank == 0 && o.stdin != nil && !IsTerminal(o.stdin) {
		fd, err := unix.FcntlInt(o.stdin.Fd(), unix.F_DUPFD_CLOEXEC, 0) // a start that is postponed needs it again
		if err != nil {
			return nil, fmt.Errorf("pass on standard input: %w", err)
		}
		return os.NewFile(uintptr(fd), o.stdin.Name()), nil
	}
	return os.Open(os.DevNull)
}

// Started closes this process's standard input once rank 0 has inherited it. A second run of the
// rank gets /dev/null.
func (o *Output) Started(rank uint32) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if rank == 0 && !o.tty && o.stdin != nil && !IsTerminal(o.stdin) {
		_ = o.stdin.Close()
		o.stdin = nil
	}
}

// LastLines returns the last lines of a rank that has ended, the stream with the later write last.
// In a tie, standard error comes last, since it usually has the reason of a failure.
func (o *Output) LastLines(order *musterv1.SpawnOrder) string {
	o.mu.Lock()
	r := o.readers[order.GetProc().GetRank()]
	o.mu.Unlock()
	if r == nil {
		return ""
	}
	select {
	case <-r.read:
	case <-time.After(Patience):
	}
	first, outAt := r.out.lines()
	second, errsAt := r.errs.lines()
	if errsAt.Add(sameTime).Before(outAt) {
		first, second = second, first
	}
	if first != "" && !strings.HasSuffix(first, "\n") {
		first += "\n"
	}
	return logs.LastLines([]byte(first+second), false)
}

// Flush waits until all output of ranks that have ended is shown. It gives up when ctx ends, or
// when a process that cannot be killed holds a pipe.
func (o *Output) Flush(ctx context.Context) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range o.readers {
		for waiting := true; waiting; {
			select {
			case <-r.read:
				waiting = false
			case <-time.After(Patience):
				waiting = ctx.Err() == nil && o.console.hasSlowReader()
			}
		}
	}
}
