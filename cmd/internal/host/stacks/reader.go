package stacks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/sys/proc"
	musterv1 "muster/proto/muster/v1"
)

// Reader reads the stacks of a Python program with py-spy. py-spy parses memory and files that the
// program controls, so it runs as the program's user, and without the agent's variables.
type Reader struct {
	User *machine.User  // the program's user; nil means the agent's user
	Exec *musterv1.Exec // has the secret values to redact
	// Ask requests a stack from the process itself, if py-spy has given none. It returns an empty
	// text if there is no answer. It may be nil.
	Ask func(ctx context.Context, pid int) string
}

// spyReader stops waiting for a py-spy that cannot be killed. py-spy opens the files of the
// program, which may be on a dead mount.
var spyReader = proc.Reader{Patience: Timeout + 250*time.Millisecond}

// stack returns the stacks of a process without secret values. The error tells a person why there
// are none.
func (s Reader) stack(ctx context.Context, pid int) (string, error) {
	if ctx.Err() != nil {
		return "", errors.New("other processes of the rank have used up the time for py-spy")
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	var out, complaint machine.ToolOutput
	cmd := exec.CommandContext(ctx, "py-spy", "dump", "--nonblocking", "--pid", fmt.Sprint(pid))
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	cmd.Dir = "/"
	cmd.WaitDelay = 100 * time.Millisecond
	cmd.Stdout, cmd.Stderr = &out, &complaint
	if s.User != nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &s.User.Credential}
		allowTracing(cmd.SysProcAttr)
	}
	err, ended := proc.Read(&spyReader, pid, cmd.Run) // ended is false if py-spy hangs
	switch {
	case !ended, err != nil && ctx.Err() != nil:
		return "", fmt.Errorf("py-spy did not answer within %v", Timeout)
	case err != nil:
		return "", pySpyFailure(err, rankenv.Redact(string(complaint), s.Exec), ptraceScope())
	case len(out) == 0:
		return "", errors.New("py-spy printed none")
	}
	return rankenv.Redact(string(out), s.Exec), nil
}

// ptraceScope returns how far the kernel's Yama module restricts debuggers, from 0 to 3.
func ptraceScope() int {
	text, _ := os.ReadFile("/proc/sys/kernel/yama/ptrace_scope")
	scope, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return scope
}

// pySpyFailure explains why py-spy has failed, from its error and what it wrote to standard error.
func pySpyFailure(err error, complaint string, scope int) error {
	const maxLineBytes = 200
	lower := strings.ToLower(complaint)
	denied := errors.Is(err, syscall.EPERM) ||
		strings.Contains(lower, "permission denied") || strings.Contains(lower, "not permitted")
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("py-spy is not in the PATH of the agent; install it on this host")
	case errors.Is(err, syscall.EACCES):
		return errors.New("the user of the programs may not run py-spy; install it where that user can")
	case denied && scope == 3:
		return errors.New("the kernel's Yama forbids all debuggers until the next boot (kernel.yama.ptrace_scope is 3)")
	case denied && scope > 0:
		return fmt.Errorf("the kernel's Yama forbids py-spy to read the process (kernel.yama.ptrace_scope is %d); "+
			"set that to 0, or run the agent as root with CAP_SYS_PTRACE", scope)
	case denied:
		return errors.New("py-spy has no permission to read the process; run the agent as root with CAP_SYS_PTRACE")
	}
	line, _, _ := strings.Cut(strings.TrimSpace(complaint), "\n")
	return fmt.Errorf("py-spy failed: %s", cmp.Or(strings.ToValidUTF8(line[:min(len(line), maxLineBytes)], "?"), err.Error()))
}
