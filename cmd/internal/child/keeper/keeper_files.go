package keeper

import (
	"io"
	"os"
	"time"

	"muster/cmd/internal/child/keeper/output"
)

// files are the program's standard files, and the keeper's state for copying its output.
type files struct {
	stdin, stdout, stderr *os.File
	terminal              bool // the agent's ends of the output pipes, see agentGone

	unread []*os.File     // what the agent reads; drained when it has gone, or the program would hang
	copied chan struct{}  // closed when the log has all output
	output *output.Writer // nil without Spec.Log
}

// logBuffer is the buffer for copying output. All programs of a keeper use it in turn.
var logBuffer [64 << 10]byte

// open opens the log, or takes the files that the agent has passed.
func (f *files) open(s Spec, passed []*os.File) error {
	if s.Log == "" {
		f.stdin, f.stdout, f.stderr = passed[0], passed[1], passed[2] // see Files.all
		f.unread = passed[3:]
		f.terminal = s.Terminal
		return nil
	}
	out, err := output.Open(outputOf(s))
	if err != nil {
		return err
	}
	f.stdin, err = openRaw(os.DevNull, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	var stdout, stderr *os.File // the ends that the keeper reads
	stdout, f.stdout, err = outputPipe(s)
	if err != nil {
		return err
	}
	f.stderr = f.stdout
	if s.StderrFile != nil {
		stderr, f.stderr, err = outputPipe(s)
		if err != nil {
			return err
		}
	}
	f.output = out
	f.copied = make(chan struct{})
	go func() {
		defer close(f.copied)
		defer stdout.Close()
		if stderr == nil {
			out.Copy(stdout, logBuffer[:])
			return
		}
		defer stderr.Close()
		out.CopyStreams(stdout, stderr, logBuffer[:])
	}()
	return nil
}

// outputPipe returns a pipe to which the program of a Spec writes.
func outputPipe(s Spec) (read, write *os.File, err error) {
	read, write, err = Pipe()
	if err == nil && s.User != nil {
		_ = write.Chown(int(s.User.Uid), -1) // else the program cannot open /dev/stdout
	}
	return read, write, err
}

func outputOf(s Spec) output.Config {
	c := output.Config{
		Log: s.Log, LogBytes: s.LogBytes, Secrets: s.Secrets,
		LogFile: s.LogFile, StderrFile: s.StderrFile, WorkingDirectory: s.WorkingDirectory, User: s.User,
	}
	if s.Ulimits != nil {
		c.Umask = s.Ulimits.Umask
	}
	return c
}

func (f *files) program() []*os.File { return []*os.File{f.stdin, f.stdout, f.stderr} }

// closeProgramEnds closes the keeper's copies of the standard files, so that readers can see EOF.
func (f *files) closeProgramEnds() {
	for _, file := range f.program() {
		_ = file.Close()
	}
}

// agentGone discards the output that the agent would have read, so that the program does not block.
func (f *files) agentGone() {
	for _, file := range f.unread {
		go func() { _, _ = io.Copy(io.Discard, file) }()
	}
	f.unread = nil
}

// close waits until the log has all output, unless a process that cannot be ended still holds the
// pipe. It returns the first error of the log, and with it the output that the log lacks.
func (f *files) close() (*Unwritten, error) {
	if f.output == nil {
		return nil, nil
	}
	f.output.Hurry()
	f.awaitCopy()
	return f.output.CloseLog()
}

// copyTimeout bounds the wait for the last output of a program, in steps of copyStep.
const copyTimeout, copyStep = time.Second, 50 * time.Millisecond

// awaitCopy waits for the end of the output. It counts steps, so that a stall of the keeper uses up
// only one of them.
func (f *files) awaitCopy() {
	for range copyTimeout / copyStep {
		select {
		case <-f.copied:
			return
		case <-time.After(copyStep):
		}
	}
}
