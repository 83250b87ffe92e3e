package sshd

import (
	"cmp"
	"context"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
)

// maxBuffered is more than the kernel holds of the output of a terminal.
const maxBuffered = 256 << 10

type windowSize struct{ Columns, Rows, Width, Height uint32 }

type terminalRequest struct {
	Term                         string
	Columns, Rows, Width, Height uint32
	Modes                        []byte
}

// terminal is a pseudo-terminal. The server has its master, ours, and the command gets theirs.
type terminal struct {
	ours, theirs *os.File // ours does not block, so Close and deadlines end its reads
	term         string
}

func openTerminal(q terminalRequest) (*terminal, error) {
	blocking, theirs, err := pty.Open()
	if err != nil {
		return nil, err
	}
	defer blocking.Close()
	fd, err := unix.FcntlInt(blocking.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	err = cmp.Or(err, unix.SetNonblock(fd, true))
	t := &terminal{ours: os.NewFile(uintptr(fd), "terminal"), theirs: theirs, term: cmp.Or(q.Term, "dumb")}
	if err != nil {
		t.close()
		return nil, err
	}
	setModes(fd, q.Modes)
	t.resize(q.Rows, q.Columns)
	return t, nil
}

func (t *terminal) close() {
	_ = t.ours.Close()
	_ = t.theirs.Close()
}

// control calls do unless the terminal is closed.
func (t *terminal) control(do func(fd int)) {
	if conn, err := t.ours.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { do(int(fd)) })
	}
}

func (t *terminal) resize(rows, columns uint32) {
	t.control(func(fd int) {
		_ = unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: uint16(rows), Col: uint16(columns)})
	})
}

// run runs a command, and closes the terminal. The end of ctx hangs it up.
func (t *terminal) run(ctx context.Context, cmd *exec.Cmd, client io.ReadWriter) error {
	defer t.close()
	isSize := func(v string) bool { return strings.HasPrefix(v, "LINES=") || strings.HasPrefix(v, "COLUMNS=") }
	cmd.Env = append(slices.DeleteFunc(cmd.Env, isSize), "TERM="+t.term, "SSH_TTY="+t.theirs.Name())
	cmd.Stdin, cmd.Stdout, cmd.Stderr = t.theirs, t.theirs, t.theirs
	cmd.SysProcAttr.Setctty = true
	if err := cmd.Start(); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, t.close)()
	go func() { _, _ = io.Copy(t.ours, client) }()
	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Wait()
		_ = t.ours.SetReadDeadline(time.Now()) // a process in the background may keep the terminal open
	}()
	_, _ = io.Copy(client, t.ours)
	_, _ = client.Write(t.buffered())
	return <-ended
}

// buffered returns the output that is already in the terminal.
func (t *terminal) buffered() []byte {
	rest := make([]byte, 0, maxBuffered)
	t.control(func(fd int) {
		for {
			n, _ := unix.Read(fd, rest[len(rest):cap(rest)])
			if n <= 0 {
				return
			}
			rest = rest[:len(rest)+n]
		}
	})
	return rest
}
