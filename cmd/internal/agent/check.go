package agent

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"muster/transport/client"
)

const (
	// checkTimeout bounds a check. Other orders wait for it.
	checkTimeout = 30 * time.Second
	// checkValid is how long the result of a check holds for other ranks of the same world, so that
	// ranks that start together share it. A rank that starts again is checked again.
	checkValid = 10 * time.Second
)

// checked is the result of a check.
type checked struct {
	at    time.Time
	err   error
	ranks map[uint32]bool // that have used it
}

// unfitError says why this host cannot run ranks that another one may. It is a client.ErrUnfit.
type unfitError struct{ error }

func (unfitError) Is(target error) bool { return target == client.ErrUnfit }

// check runs the check of the host before ranks are started. The error is an unfitError.
func (a *Agent) check(rank *client.Rank) error {
	if a.cfg.Check == "" {
		return nil
	}
	number := rank.Order.GetProc().GetRank()
	a.mu.Lock()
	last := a.checked[generationOf(rank)]
	holds := time.Since(last.at) < checkValid && !last.ranks[number]
	if holds {
		last.ranks[number] = true
	}
	a.mu.Unlock()
	if holds {
		return last.err
	}
	err := runCheck(a.cfg.Check)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.checked[generationOf(rank)] = checked{time.Now(), err, map[uint32]bool{number: true}}
	return err
}

func runCheck(command string) error {
	ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	cmd.Env = os.Environ()
	output, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = fmt.Errorf("it did not end within %v", checkTimeout)
	}
	if text := strings.TrimSpace(LastLines(output, false)); text != "" {
		err = fmt.Errorf("%s (%w)", text[strings.LastIndexByte(text, '\n')+1:], err)
	}
	return unfitError{fmt.Errorf("check failed: %w", err)}
}
