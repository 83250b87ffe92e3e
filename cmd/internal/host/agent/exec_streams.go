package agent

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// outputFrameSize is the most that client.Command.Put accepts.
const outputFrameSize = 16 << 10

// These select the stream in client.Command.Put.
const toStdout, toStderr = false, true

// drainTimeout is how long the output of a command that has ended may pause. Only a process that is
// not the command's, or that cannot be killed, keeps the output open.
const drainTimeout = 2 * time.Second

// commandStreams are the agent's ends of the standard files of a command. Go's poller watches them,
// so close ends all reads and writes.
type commandStreams struct {
	stdin, stdout, stderr *os.File // with a terminal, stdin and stdout are one file, and stderr is nil
	null                  *os.File // see openPipes
	input                 inputPosition

	copying sync.WaitGroup // of the output
	ended   atomic.Bool    // the command has ended

	outputBuffer [outputFrameSize]byte
	errorsMu     sync.Mutex // held from a read of stderr until its data is sent
	errorsBuffer [outputFrameSize]byte
}

// inputPosition is how far the input of a command has come.
type inputPosition struct {
	Written    int // of the frame that is not consumed yet
	WithinLine bool
}

// openCommandStreams returns the agent's ends and the command's ends of new standard files. The
// command's user owns the latter, or it could not open /dev/stdout or its terminal by name.
func openCommandStreams(order *musterv1.ExecSpawn, user *syscall.Credential) (*commandStreams, *keeper.Files, error) {
	s, files := &commandStreams{}, &keeper.Files{}
	var err error
	if terminal := order.GetTerminal(); terminal != nil {
		err = s.openTerminal(files, terminal.GetSize())
	} else {
		err = s.openPipes(files)
	}
	theirs := []*os.File{files.Stdin, files.Stdout, files.Stderr}
	if err != nil {
		s.close()
		closeFiles(theirs...)
		return nil, nil, err
	}
	if user != nil {
		for _, file := range theirs {
			_ = file.Chown(int(user.Uid), -1) // the descriptors work without it
		}
	}
	if order.GetNoInput() {
		_ = s.stdin.Close()
	}
	return s, files, nil
}

func (s *commandStreams) openPipes(files *keeper.Files) error {
	var errs [4]error
	files.Stdin, s.stdin, errs[0] = os.Pipe()
	s.stdout, files.Stdout, errs[1] = os.Pipe()
	s.stderr, files.Stderr, errs[2] = os.Pipe()
	// The keeper gets /dev/null in place of the read ends, since passing them would make them
	// blocking. It has no output to drain, because the command ends with the agent.
	s.null, errs[3] = os.Open(os.DevNull)
	files.StdoutReader, files.StderrReader = s.null, s.null
	return errors.Join(errs[:]...)
}

func (s *commandStreams) openTerminal(files *keeper.Files, size *musterv1.WindowSize) error {
	ours, theirs, err := pty.Open()
	if err != nil {
		return err
	}
	defer ours.Close()
	files.Stdin, files.Stdout, files.Stderr = theirs, theirs, theirs
	fd, err := unix.FcntlInt(ours.Fd(), unix.F_DUPFD_CLOEXEC, 0) // package pty has made its file blocking
	if err != nil {
		return err
	}
	err = unix.SetNonblock(fd, true)
	s.stdin = os.NewFile(uintptr(fd), "terminal")
	s.stdout = s.stdin
	s.resize(size)
	return err
}

func (s *commandStreams) isTerminal() bool { return s.stderr == nil }

func (s *commandStreams) resize(size *musterv1.WindowSize) {
	if conn, err := s.stdin.SyscallConn(); err == nil && s.isTerminal() {
		_ = conn.Control(func(fd uintptr) {
			window := &unix.Winsize{Row: uint16(size.GetRows()), Col: uint16(size.GetColumns())}
			_ = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, window)
		})
	}
}

// relay starts to copy input and output.
func (s *commandStreams) relay(c *client.Command) {
	go s.copyInput(c) // until the handler has returned
	s.copying.Go(func() { s.copyOutput(c, s.stdout, s.sendOutput) })
	if !s.isTerminal() {
		s.copying.Go(func() { s.copyOutput(c, s.stderr, s.sendErrors) })
	}
}

// copyInput passes the caller's input and window sizes on to the command. It returns once the
// command has closed its stdin, so that the caller stops reading input.
func (s *commandStreams) copyInput(c *client.Command) {
	const endOfInput = "\x04" // Ctrl-D; within a line, the first one only ends the line
	for {
		frame, err := c.Peek()
		data := frame.GetStdin()
		switch {
		case err != nil:
		case frame.GetSize() != nil:
			s.resize(frame.GetSize())
		case frame.GetEnd() && !s.isTerminal():
			c.Step(func() { err = s.stdin.Close() })
		case frame.GetEnd() && s.input.WithinLine:
			data = []byte(endOfInput + endOfInput)
		case frame.GetEnd():
			data = []byte(endOfInput)
		}
		for err == nil && s.input.Written < len(data) {
			err = step(c, s.stdin, syscall.RawConn.Write, func(fd int) error {
				n, err := unix.Write(fd, data[s.input.Written:])
				s.input.Written += max(n, 0) // n is -1 after an error
				return err
			})
		}
		if err != nil {
			return
		}
		c.Step(func() {
			s.input.Written = 0
			if frame.GetStdin() != nil {
				s.input.WithinLine = !bytes.HasSuffix(data, []byte("\n"))
			}
			c.Consume()
		})
	}
}

// copyOutput calls send whenever from is readable. It goes on reading after the caller has gone, so
// that the command does not block on a full pipe.
func (s *commandStreams) copyOutput(c *client.Command, from *os.File, send func(c *client.Command, fd int) error) {
	for c.AwaitRoom() == nil || !s.ended.Load() {
		if s.ended.Load() {
			_ = from.SetReadDeadline(time.Now().Add(drainTimeout)) // anew, since the caller may have paused for long
		}
		if err := step(c, from, syscall.RawConn.Read, func(fd int) error { return send(c, fd) }); err != nil {
			return // a terminal fails when no process has it open
		}
	}
}

// sendOutput sends one read of stdout. An SSH server writes the reason for a refusal to stderr, and
// then the refusal to stdout. The reason must arrive first, since ssh may exit at the refusal.
func (s *commandStreams) sendOutput(c *client.Command, fd int) error {
	data, err := readOnce(fd, s.outputBuffer[:])
	if err != nil {
		return err
	}
	if c.Order.GetSsh() {
		s.sendWaitingErrors(c)
	}
	_ = c.Put(data, toStdout)
	return nil
}

// sendErrors sends one read of stderr.
func (s *commandStreams) sendErrors(c *client.Command, fd int) error {
	s.errorsMu.Lock()
	defer s.errorsMu.Unlock()
	data, err := readOnce(fd, s.errorsBuffer[:])
	if err == nil {
		_ = c.Put(data, toStderr)
	}
	return err
}

// sendWaitingErrors sends what is in the pipe of stderr now, and does not wait for more. It ignores
// a failed read, which the goroutine that copies stderr also meets.
func (s *commandStreams) sendWaitingErrors(c *client.Command) {
	if conn, err := s.stderr.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { _ = s.sendErrors(c, int(fd)) })
	}
}

// step waits until file is ready, and calls try within c.Step, which a reload of the agent never
// interrupts. So a reload finds each byte either in the file or in the state of the command.
func step(c *client.Command, file *os.File, await func(syscall.RawConn, func(uintptr) bool) error, try func(fd int) error) error {
	conn, err := file.SyscallConn()
	if err != nil {
		return err
	}
	waitErr := await(conn, func(fd uintptr) bool {
		for err = unix.EINTR; err == unix.EINTR; {
			c.Step(func() { err = try(int(fd)) })
		}
		return err != unix.EAGAIN
	})
	return cmp.Or(waitErr, err)
}

// readOnce returns the part of the buffer that one read has filled. It is empty only with an error.
func readOnce(fd int, buffer []byte) ([]byte, error) {
	n, err := unix.Read(fd, buffer)
	if n <= 0 {
		return nil, cmp.Or(err, io.EOF)
	}
	return buffer[:n], nil
}

// drain waits until the caller has the output of a command that has ended, or has gone.
func (s *commandStreams) drain() {
	s.ended.Store(true)
	for _, file := range []*os.File{s.stdout, s.stderr} {
		if file != nil {
			_ = file.SetReadDeadline(time.Now().Add(drainTimeout))
		}
	}
	s.copying.Wait()
}

func (s *commandStreams) close() { closeFiles(s.stdin, s.stdout, s.stderr, s.null) }

// closeFiles also accepts files that are nil or closed.
func closeFiles(files ...*os.File) {
	for _, file := range files {
		_ = file.Close()
	}
}
