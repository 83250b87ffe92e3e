package mpirun

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/proc"
)

// signalExit plus the number of a signal is the exit code that shells report for it.
const signalExit = 128

// supervisor is the state of Hold. It starts the daemons of a place, and collects their exits.
type supervisor struct {
	name hostName

	mu       sync.Mutex
	launches map[string]*launch
	running  map[int]*launch // by process id
}

// launch is the state of one requested command. A failed start ends it at once.
type launch struct {
	ended chan struct{}
	code  int // set before ended is closed
}

func (l *launch) end(code int) {
	l.code = code
	close(l.ended)
}

// Hold listens in the directory path, and starts the commands that Deliver sends. It returns after
// SIGTERM. If patient, it first waits for all their processes, which may be saving their work.
//
// Hold outlives its daemons, since a script may run another mpirun. The caller closes terminated at
// SIGTERM, so that a signal before the call is not lost.
func Hold(terminated <-chan struct{}, path string, patient bool) (code int, err error) {
	// Catch and drop all other signals, since mpirun forwards signals to its daemons itself. With
	// signal.Ignore, the daemons would ignore them too.
	signal.Notify(make(chan os.Signal, 1))
	stop, children := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	signal.Notify(children, syscall.SIGCHLD)
	if err := proc.BecomeReaper(); err != nil { // daemons leave their parents
		return 0, fmt.Errorf("become the reaper of the daemons: %w", err)
	}
	dir, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	listener, err := net.Listen("unix", socketIn(dir)) // only the rank's user can enter the directory
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	s := &supervisor{launches: map[string]*launch{}, running: map[int]*launch{}}
	failed := make(chan error, 1)
	go func() { failed <- s.accept(listener) }()
	stopping := false
	for {
		select {
		case err := <-failed:
			return 0, err
		case <-stop:
			stopping = true
		case <-terminated:
			stopping = true
			terminated = nil // a closed channel would be selected again
		case <-children:
		}
		hasChildren := s.reap()
		mustWait := patient && hasChildren
		if stopping && !mustWait {
			return signalExit + int(syscall.SIGTERM), nil
		}
	}
}

func (s *supervisor) accept(listener net.Listener) error {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		go s.serve(conn)
	}
}

func (s *supervisor) serve(conn net.Conn) {
	defer conn.Close()
	var q request
	err := json.NewDecoder(io.LimitReader(conn, maxRequest)).Decode(&q)
	if err != nil || len(q.Command) == 0 {
		return
	}
	gone := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, conn)
		close(gone)
	}()
	l := s.startOnce(q)
	select {
	case <-l.ended:
		_ = json.NewEncoder(conn).Encode(l.code)
	case <-gone:
	}
}

// startOnce returns the launch of a request, and starts it if it is new.
func (s *supervisor) startOnce(q request) *launch {
	s.mu.Lock()
	defer s.mu.Unlock() // so that reap finds the process
	if l := s.launches[q.Launch]; l != nil {
		return l
	}
	l := &launch{ended: make(chan struct{})}
	s.launches[q.Launch] = l
	if pid, err := s.start(q); err == nil {
		s.running[pid] = l
	} else {
		fmt.Fprintln(os.Stderr, "muster: cannot start a daemon of mpirun:", err)
		l.end(exe.CodeCannotRun)
	}
	return l
}

// start starts a daemon, under another host name if another place uses the machine's name. q.Launch
// consists of the attempt, a random text, "@" and the host name of mpirun.
func (s *supervisor) start(q request) (pid int, err error) {
	if !strings.HasPrefix(q.Launch, attemptOfRank()) {
		return 0, errors.New("that mpirun belongs to another attempt")
	}
	_, machine, _ := strings.Cut(q.Launch, "@")
	if name := s.name.substitute(machine); name != "" {
		pid, err = startRenamed(name, q.Command)
		if err == nil {
			return pid, nil
		}
		warnOfName(err)
	}
	return spawn(q.Command, syscall.SysProcAttr{})
}

func spawn(command []string, attributes syscall.SysProcAttr) (pid int, err error) {
	attributes.Setpgid = true // with --signal-to group, the signals of this rank are not for the daemon
	standardFiles := []uintptr{0, 1, 2}
	return syscall.ForkExec(command[0], command, &syscall.ProcAttr{Env: os.Environ(), Files: standardFiles, Sys: &attributes})
}

// reap collects the children that have ended, and reports whether others are left.
func (s *supervisor) reap() (left bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return proc.Reap(func(pid int, status unix.WaitStatus) {
		switch l := s.running[pid]; {
		case l == nil: // an adopted orphan
		case status.Signaled():
			l.end(signalExit + int(status.Signal()))
		default:
			l.end(status.ExitStatus())
		}
		delete(s.running, pid)
	})
}
