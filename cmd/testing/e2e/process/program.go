package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"muster/cmd/internal/bench/local"
)

// patience is how long anything may take that has to happen.
const patience = local.Patience

// Program is a muster process, running or not. All of its runs write to one log file.
type Program struct {
	name   string
	t      testing.TB
	binary string         // path
	prefix []string       // a command line that runs the binary
	log    string         // path
	args   []string       // of the last run
	from   int            // size of the log when the last run began
	run    *local.Process // nil while it does not run
}

// Start starts `muster ARGS`. The test ends it.
func Start(t testing.TB, name string, args ...string) *Program {
	t.Helper()
	return startBinary(t, Binary(t), name, args...)
}

// startBinary is Start of another binary than Binary's.
func startBinary(t testing.TB, binary, name string, args ...string) *Program {
	t.Helper()
	p := &Program{binary: binary}
	p.init(t, name)
	p.start(args)
	return p
}

func (p *Program) init(t testing.TB, name string) {
	p.name, p.t, p.binary, p.log = name, t, cmp.Or(p.binary, Binary(t)), filepath.Join(t.TempDir(), name+".log")
	t.Cleanup(p.cleanup)
}

// Running reports whether the program was started and not ended through its methods.
func (p *Program) Running() bool { return p.run != nil }

// start starts a program that does not run.
func (p *Program) start(args []string) {
	p.t.Helper()
	if p.run != nil {
		p.t.Fatalf("%s runs already", p.name)
	}
	p.from = len(p.Log())
	line := slices.Concat(p.prefix, []string{p.binary}, args)
	run, err := local.Start(p.log, exec.Command(line[0], line[1:]...))
	if err != nil {
		p.t.Fatal(err)
	}
	p.run, p.args = run, args
}

// Again starts a program that has ended, with the same arguments.
func (p *Program) Again() {
	p.t.Helper()
	p.start(p.args)
}

// Kill ends the program as a crash does, with SIGKILL.
func (p *Program) Kill() {
	p.t.Helper()
	p.Signal(syscall.SIGKILL)
	p.Ended()
}

// Stop asks the program to end, with SIGTERM, and gives its exit code.
func (p *Program) Stop() int {
	p.t.Helper()
	p.Signal(syscall.SIGTERM)
	return p.Ended()
}

// Signal sends a signal to the program's process group. It fails the test if the program has ended
// by itself.
func (p *Program) Signal(sig syscall.Signal) {
	p.t.Helper()
	if p.run == nil || p.run.Ended() {
		p.t.Fatalf("%s does not run", p.name)
	}
	if err := p.run.Signal(sig); err != nil {
		p.t.Fatal(err)
	}
}

// Ended waits until the program has ended, and returns its exit code, -1 after a signal.
func (p *Program) Ended() int {
	p.t.Helper()
	if p.run == nil {
		p.t.Fatalf("%s does not run", p.name)
	}
	err := p.run.Wait(context.Background())
	exit, failed := errors.AsType[*exec.ExitError](err)
	if err != nil && !failed {
		p.t.Fatal(err)
	}
	p.run = nil
	if failed {
		return exit.ExitCode()
	}
	return 0
}

// Log is what the program has printed so far, over all its runs.
func (p *Program) Log() string {
	p.t.Helper()
	text, err := os.ReadFile(p.log)
	if err != nil && !os.IsNotExist(err) {
		p.t.Fatal(err)
	}
	return string(text)
}

// cleanup ends what still runs, and shows the log if the test failed.
func (p *Program) cleanup() {
	if p.run != nil && p.run.Ended() {
		p.t.Errorf("%s has ended by itself: %v", p.name, p.run.Wait(context.Background()))
	} else if p.run != nil {
		_ = p.run.Kill() // a paused one, too: SIGKILL does not wait for SIGCONT
	}
	if p.t.Failed() {
		p.t.Logf("last lines of %s:\n%s", p.name, lastLines(p.Log(), 60))
	}
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if len(lines) > n {
		lines = append([]string{fmt.Sprintf("(%d lines before)", len(lines)-n)}, lines[len(lines)-n:]...)
	}
	return strings.Join(lines, "\n")
}
