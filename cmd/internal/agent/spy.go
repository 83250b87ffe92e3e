package agent

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// maxSpyOutput bounds the output of py-spy that is kept.
const maxSpyOutput = 256 << 10

// spy reads the stacks of a Python program with py-spy. That parses memory and files that the
// program controls, so it runs as the program's user, and without the agent's variables.
type spy struct {
	user *User // nil for that of the agent
	exec *musterv1.Exec
}

func (r *run) spy() spy { return spy{r.user, r.rank.Order.GetExec()} }

// stack returns the stacks of a process without secret values; empty if py-spy is missing or fails.
func (s spy) stack(ctx context.Context, pid int) string {
	ctx, cancel := context.WithTimeout(ctx, stackTimeout)
	defer cancel()
	var out spyOutput
	cmd := exec.CommandContext(ctx, "py-spy", "dump", "--nonblocking", "--pid", fmt.Sprint(pid))
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.WaitDelay = []string{"PATH=" + os.Getenv("PATH")}, "/", &out, 100*time.Millisecond
	if s.user != nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &s.user.Credential}
		allowTracing(cmd.SysProcAttr)
	}
	if cmd.Run() != nil {
		return ""
	}
	return redact(string(out), s.exec)
}

// spyOutput keeps the first maxSpyOutput bytes.
type spyOutput []byte

// Write implements io.Writer.
func (o *spyOutput) Write(p []byte) (int, error) {
	*o = append(*o, p[:min(len(p), maxSpyOutput-len(*o))]...)
	return len(p), nil
}
