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

// terminal is a pseudo-terminal. The server keeps the master, and the command gets the slave.
type terminal struct {
	master, slave *os.File // master is non-blocking, so Close and deadlines end its reads
	term          string
}

func openTerminal(q terminalRequest) (*terminal, error) {
	blocking, slave, err := pty.Open()
	if err != nil {
		return nil, err
	}
	defer blocking.Close()
	// Go polls a file only if it is non-blocking when NewFile wraps it, so wrap a duplicate.
	fd, err := unix.FcntlInt(blocking.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	err = cmp.Or(err, unix.SetNonblock(fd, true))
	t := &terminal{master: os.NewFile(uintptr(fd), "terminal"), slave: slave, term: cmp.Or(q.Term, "dumb")}
	if err != nil {
		t.close()
		return nil, err
	}
	setModes(fd, q.Modes)
	t.resize(q.Rows, q.Columns)
	return t, nil
}

func (t *terminal) close() {
	_ = t.master.Close()
	_ = t.slave.Close()
}

// control calls do with the master's descriptor, unless the terminal is closed.
func (t *terminal) control(do func(fd int)) {
	if conn, err := t.master.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { do(int(fd)) })
	}
}

func (t *terminal) resize(rows, columns uint32) {
	t.control(func(fd int) {
		_ = unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: uint16(rows), Col: uint16(columns)})
	})
}

// run runs cmd on the terminal, and then closes the terminal. Cancelling ctx hangs up.
func (t *terminal) run(ctx context.Context, cmd *exec.Cmd, client io.ReadWriter) error {
	defer t.close()
	isSize := func(v string) bool { return strings.HasPrefix(v, "LINES=") || strings.HasPrefix(v, "COLUMNS=") }
	cmd.Env = append(slices.DeleteFunc(cmd.Env, isSize), "TERM="+t.term, "SSH_TTY="+t.slave.Name())
	cmd.Stdin, cmd.Stdout, cmd.Stderr = t.slave, t.slave, t.slave
	cmd.SysProcAttr.Setctty = true
	if err := cmd.Start(); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, t.close)()
	go func() { _, _ = io.Copy(t.master, client) }()
	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Wait()
		_ = t.master.SetReadDeadline(time.Now()) // a process in the background may keep the terminal open
	}()
	_, _ = io.Copy(client, t.master)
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
