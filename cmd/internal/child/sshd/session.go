package sshd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/crypto/ssh"
)

const (
	maxVariables = 128 // bounds the environment variables that a client adds
	// The exit codes are those of a shell.
	codeCannotRun = 126
	codeSignal    = 128 // plus the number of the signal
)

// session is a channel that runs one command, shell or SFTP server.
type session struct {
	channel  ssh.Channel
	server   *server
	env      []string
	terminal *terminal // nil unless the client has requested one
	// reading ends when the client takes no more output.
	reading     context.Context
	stopReading context.CancelFunc
	// run is nil until the client requests a command. It returns after it has sent all output.
	run func() (code int, err error)
}

func (srv *server) serveSession(request ssh.NewChannel) {
	channel, requests, err := request.Accept()
	if err != nil {
		return
	}
	s := &session{channel: channel, server: srv}
	s.reading, s.stopReading = context.WithCancel(context.Background())
	defer s.stopReading()
	for request := range requests {
		wasIdle := s.run == nil
		isAccepted := s.handle(request.Type, request.Payload)
		_ = request.Reply(isAccepted, nil)
		if wasIdle && s.run != nil {
			go func() { s.exit(s.run()) }()
		}
	}
	if s.terminal != nil && s.run == nil {
		s.terminal.close()
	}
}

// handle applies a request of the session, and reports whether it was accepted.
func (s *session) handle(kind string, payload []byte) bool {
	is := func(name string, content any) bool { return kind == name && ssh.Unmarshal(payload, content) == nil }
	var size windowSize
	var pty terminalRequest
	var variable struct{ Name, Value string }
	var argument struct{ Text string }
	switch {
	case is("window-change", &size) && s.terminal != nil:
		s.terminal.resize(size.Rows, size.Columns)
	case kind == "eow@openssh.com": // "end of write": the client's output is closed
		s.stopReading()
	case s.run != nil: // the remaining requests must precede the command
		return false
	case is("pty-req", &pty) && s.terminal == nil:
		s.terminal, _ = openTerminal(pty) // the protocol has no place for the reason
		return s.terminal != nil
	case is("env", &variable) && len(s.env) < maxVariables && !strings.ContainsRune(variable.Name+variable.Value, 0):
		s.env = append(s.env, variable.Name+"="+variable.Value)
	case kind == "auth-agent-req@openssh.com" && len(s.env) <= maxVariables:
		return s.forwardAgent()
	case kind == "shell": // no login shell, whose profile would replace the rank's PATH
		s.run = func() (int, error) { return s.runShell() }
	case is("exec", &argument):
		s.run = func() (int, error) { return s.runShell("-c", argument.Text) }
	case is("subsystem", &argument) && argument.Text == "sftp" && s.terminal == nil:
		s.run = s.runSFTP
	default:
		return false
	}
	return true
}

// forwardAgent gives the command the client's ssh-agent. Clients ask for no reply, so a refusal is
// a note among the command's errors.
func (s *session) forwardAgent() bool {
	path, err := s.server.forwardAgent()
	if err != nil {
		printNote(s.channel.Stderr(), fmt.Sprint("your ssh-agent is not forwarded: ", err))
		return false
	}
	s.env = append(s.env, "SSH_AUTH_SOCK="+path)
	return true
}

// exit sends the exit code, and closes the channel. No EOF may precede the code: a client may
// respond to EOF by closing the channel, and package ssh then sends nothing more.
func (s *session) exit(code int, err error) {
	if err != nil {
		fmt.Fprintf(s.channel.Stderr(), "muster: %v\n", err)
	}
	const wantsReply = false
	_, _ = s.channel.SendRequest("exit-status", wantsReply, ssh.Marshal(struct{ Code uint32 }{uint32(code)}))
	_ = s.channel.Close()
}

func (s *session) runShell(args ...string) (code int, err error) {
	cmd := exec.Command(s.server.shell, args...)
	cmd.Env = append(os.Environ(), s.env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if s.terminal != nil {
		err = s.terminal.run(s.reading, cmd, s.channel)
	} else {
		err = s.runWithPipes(cmd)
	}
	if cmd.ProcessState == nil {
		return codeCannotRun, fmt.Errorf("cannot start the shell: %w", err)
	}
	if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
		return codeSignal + int(status.Signal()), nil
	}
	return cmd.ProcessState.ExitCode(), nil
}

// runWithPipes runs cmd without a terminal. Like sshd, it waits for background processes' output.
func (s *session) runWithPipes(cmd *exec.Cmd) error {
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	stderr, errErr := cmd.StderrPipe()
	cmd.Err = errors.Join(cmd.Err, inErr, outErr, errErr) // so that Start closes the other pipes
	if err := cmd.Start(); err != nil {
		return err
	}
	defer context.AfterFunc(s.reading, func() { _ = stdout.Close() })()
	go func() {
		_, _ = io.Copy(stdin, s.channel)
		_ = stdin.Close()
	}()
	send := func(to io.Writer, from io.ReadCloser) {
		_, _ = io.Copy(to, from)
		_ = from.Close()
	}
	var output sync.WaitGroup
	output.Go(func() { send(s.channel.Stderr(), stderr) })
	send(s.channel, stdout)
	output.Wait()
	return cmd.Wait()
}
