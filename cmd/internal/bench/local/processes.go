package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

const (
	// Patience limits each wait. Nothing takes that long unless something is wrong.
	Patience = 30 * time.Second
	// logTail is how much of each log is shown after a failure.
	logTail = 2 << 10
)

// Group is a set of processes with a temporary directory. Only the goroutine that got it from Run
// may start processes.
type Group struct {
	// Env is added to the environment of each process.
	Env []string
	Dir string
	all []*Process
}

// Run calls do with an empty group. Afterwards it kills what still runs and removes the directory.
// If do fails, Run prints the end of every log.
func Run(ctx context.Context, limit time.Duration, do func(ctx context.Context, g *Group) error) (err error) {
	// Linux kills the children when the thread that started them ends: see Attributes.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not done within %v", limit))
	defer cancel()
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return fmt.Errorf("temporary directory: %w", err)
	}
	g := &Group{Dir: dir}
	defer func() {
		for _, p := range g.all {
			if !p.Ended() {
				err = errors.Join(err, p.Kill())
			}
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	err = do(ctx, g)
	if err != nil && !errors.Is(err, context.Canceled) {
		g.printLogs()
	}
	return err
}

func (g *Group) printLogs() {
	logs, _ := filepath.Glob(filepath.Join(g.Dir, "*.log")) // the pattern is valid
	for _, log := range logs {
		text, _ := os.ReadFile(log)
		if len(text) > logTail {
			text = text[len(text)-logTail:]
			text = text[bytes.IndexByte(text, '\n')+1:] // drop the partial first line
		}
		if len(text) > 0 {
			fmt.Fprintf(os.Stderr, "--- end of %s:\n%s", filepath.Base(log), text)
		}
	}
}

// Process is a process that this program has started.
type Process struct {
	Name string

	cmd    *exec.Cmd
	done   chan struct{}
	err    error // valid once done is closed
	killed bool
}

// Start starts a process of the group in its directory. It logs to NAME.log.
func (g *Group) Start(name string, cmd *exec.Cmd) (*Process, error) {
	cmd.Dir = g.Dir
	cmd.Env = append(cmd.Environ(), g.Env...)
	p, err := Start(filepath.Join(g.Dir, name+".log"), cmd)
	if err == nil {
		g.all = append(g.all, p)
	}
	return p, err
}

// Start starts a process that appends its output to file, and names the process after that file.
// The caller must end the process.
func Start(file string, cmd *exec.Cmd) (*Process, error) {
	name := strings.TrimSuffix(filepath.Base(file), ".log")
	log, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = Attributes()
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	p := &Process{Name: name, cmd: cmd, done: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.done)
	}()
	return p, nil
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended reports whether the process has ended.
func (p *Process) Ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Signal sends a signal to the process group, as a terminal does.
func (p *Process) Signal(s syscall.Signal) error {
	if err := syscall.Kill(-p.cmd.Process.Pid, s); err != nil {
		return fmt.Errorf("signal %v to %s: %w", s, p.Name, err)
	}
	return nil
}

// Kill kills the process and waits for its end.
func (p *Process) Kill() error {
	p.killed = true
	if err := p.Signal(syscall.SIGKILL); err != nil {
		return err
	}
	<-p.done
	return nil
}

// Wait waits up to Patience for the process to end. An exit code other than 0 is an error.
func (p *Process) Wait(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, Patience, fmt.Errorf("not within %v", Patience))
	defer cancel()
	select {
	case <-p.done:
	case <-ctx.Done():
		return fmt.Errorf("wait for the end of %s: %w", p.Name, context.Cause(ctx))
	}
	if p.err != nil {
		return fmt.Errorf("%s: %w", p.Name, p.err)
	}
	return nil
}

// Terminate asks the process to end and waits for it.
func (p *Process) Terminate(ctx context.Context) error {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return p.Wait(ctx)
}

// Await polls until done returns true. It fails if done fails, if Patience has passed, or if a
// process of the group has failed without a call of Kill.
func (g *Group) Await(ctx context.Context, what string, done func(ctx context.Context) (bool, error)) error {
	ctx, cancel := context.WithTimeoutCause(ctx, Patience, fmt.Errorf("not within %v", Patience))
	defer cancel()
	for {
		ok, err := done(ctx)
		for _, p := range g.all {
			if p.Ended() && p.err != nil && !p.killed {
				err = fmt.Errorf("%s has failed: %w", p.Name, p.err)
			}
		}
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
		if ok {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
}
