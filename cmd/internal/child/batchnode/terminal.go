package batchnode

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
)

// With --pty, task 0 leads a session with a new terminal, and the other tasks get /dev/null. The
// terminal of srun is raw meanwhile, so Ctrl-C is a byte of input, which the task's terminal turns
// into a signal.

// A Window is the size of a terminal.
type Window struct{ Rows, Columns uint16 }

// A Terminal is the one at which the caller of srun types.
type Terminal interface {
	Window() Window
	// Take makes it raw and reports each new size, until giveBack is called.
	Take(resize func(Window)) (giveBack func())
}

// readTerminal sets s.window if the step gets a terminal.
func (s *srun) readTerminal() error {
	switch {
	case !s.Given.Has("pty"):
	case slices.ContainsFunc([]string{"input", "output", "error"}, s.Given.Has):
		return errors.New("--pty gives all streams to a terminal: omit --input, --output and --error")
	case s.Terminal == nil:
		s.notef("error: Not using a pseudo-terminal, disregarding --pty option")
	default:
		s.window = new(s.Terminal.Window())
	}
	return nil
}

// takeTerminal lends the caller's terminal to task 0, if the step has one.
func (s *srun) takeTerminal() (giveBack func()) {
	if s.window == nil {
		return func() {}
	}
	s.Stderr = rawLines{s.Stderr}
	s.stderr = s.Stderr
	return s.Terminal.Take(func(w Window) { s.parts[0].stream.send(message{Window: &w}) })
}

// rawLines adds the carriage returns that a raw terminal omits.
type rawLines struct{ to io.Writer }

func (r rawLines) Write(p []byte) (int, error) {
	_, err := r.to.Write(bytes.ReplaceAll(p, []byte("\n"), []byte("\r\n")))
	return len(p), err
}

func (t *runningTask) hasTerminal() bool { return t.Window != nil && t.ID == 0 }

// openTerminal is openFiles for a task with a terminal. The node's end is two files, which it then
// treats like the pipes of any task.
func (t *runningTask) openTerminal() error {
	ours, theirs, err := pty.Open()
	if err != nil {
		return fmt.Errorf("cannot open a terminal: %v", err)
	}
	defer ours.Close()
	t.theirs = []*os.File{theirs, theirs, theirs}
	fd := ours.Fd()
	t.terminal, err = pollableCopy(fd)
	if err != nil {
		return err
	}
	t.inputs = append(t.inputs, t.terminal)
	output, err := pollableCopy(fd)
	if err != nil {
		return err
	}
	t.resize(*t.Window)
	t.copyOutput(output, frameWriter{t.stream, frameStdout}, t.Streams.MasksOutput)
	return nil
}

// pollableCopy returns a file whose reads and writes end at a deadline or Close.
func pollableCopy(fd uintptr) (*os.File, error) {
	if err := unix.SetNonblock(int(fd), true); err != nil {
		return nil, err
	}
	duplicate, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(duplicate), "terminal"), nil
}

// resize does nothing in a part without an open terminal.
func (p *part) resize(w Window) {
	conn, err := p.terminal.SyscallConn()
	if err != nil {
		return
	}
	_ = conn.Control(func(fd uintptr) {
		_ = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Row: w.Rows, Col: w.Columns})
	})
}
