package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The --check of a host is a shell command of its operator. A failure before the start of a rank
// closes the host until an operator uncordons it. A failure of a periodic check closes it only
// until a check passes.

const (
	checkTimeout = 30 * time.Second
	// checkValid is how long the result of a check holds for other ranks of the same world, so that
	// ranks that start together share it. A rank that starts again is checked again.
	checkValid = 10 * time.Second
	// checkOutput is how much of the end of a check's output is kept, in bytes.
	checkOutput = 4 << 10
)

// checks has the latest check for each world. Safe for concurrent use.
type checks struct {
	mu      sync.Mutex
	byWorld map[machine.Generation]*checked
	begun   int   // counts the ranks that have asked for a check
	idle    error // the result of the last periodic check
}

func (all *checks) forget(of machine.Generation) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.byWorld, of)
}

// checked is one run of the check. checks.mu guards at and ranks.
type checked struct {
	done  chan struct{} // closed when err is set
	err   error
	at    time.Time       // when it has ended; zero before
	ranks map[uint32]bool // the ranks that have used this result
}

// needsCheck reports whether checkRank has anything to do for an order.
func (a *Agent) needsCheck(order *musterv1.SpawnOrder) bool {
	hasUser := order.GetUnixUser() != "" || a.users.fallsBackByName(order)
	return a.cfg.Check != "" || hasUser || a.mayBeLateFor(order) || a.gpus.NeedsCheck(ownGPUs(order), order.GetGeneration())
}

// ownGPUs returns the devices of an order, unless its rank merely sees all GPUs of the host.
func ownGPUs(order *musterv1.SpawnOrder) []string {
	if !order.GetOnlyDevices() {
		return nil
	}
	return order.GetDevices()
}

// checkRank looks up the Unix user, the paths and the GPUs of a rank, and runs the host's --check.
func (a *Agent) checkRank(ctx context.Context, rank *client.Rank) error {
	if err := a.checkUser(ctx, rank); err != nil {
		return err
	}
	if err := a.checkLateParts(rank); err != nil {
		return err
	}
	if err := a.gpus.CheckIdle(ctx, ownGPUs(rank.Order), rank.Order.GetGeneration()); err != nil {
		return a.blameHost(rank, err)
	}
	if a.cfg.Check == "" {
		return nil
	}
	return a.checks.check(ctx, a.cfg.Check, rank, a.logOf)
}

// check runs the check of the host before a rank is started. The error is an unfitError.
func (all *checks) check(ctx context.Context, command string, rank *client.Rank, logOf rankLogger) error {
	number := rank.Order.GetProc().GetRank()
	all.mu.Lock()
	c := all.byWorld[machine.GenerationOf(rank.Order)]
	isCurrent := c != nil && (c.at.IsZero() || time.Since(c.at) < checkValid)
	shared := isCurrent && !c.ranks[number]
	if !shared {
		c = &checked{done: make(chan struct{}), ranks: map[uint32]bool{}}
		all.byWorld[machine.GenerationOf(rank.Order)] = c
	}
	c.ranks[number] = true
	all.begun++
	all.mu.Unlock()
	if !shared {
		c.err = runCheck(ctx, command)
		if c.err != nil && ctx.Err() == nil {
			logOf(rank).Error("this host cannot start ranks", "error", c.err)
		}
		all.mu.Lock()
		c.at = time.Now()
		all.mu.Unlock()
		close(c.done)
	}
	<-c.done
	return c.err
}

// checkWhileIdle runs the check periodically while the host has no runs, or the last periodic check
// has failed. It returns when ctx ends. followFitness acts on the result.
func (a *Agent) checkWhileIdle(ctx context.Context) {
	for a.cfg.CheckEvery > 0 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(a.cfg.CheckEvery):
		}
		begun, lastErr := a.checks.state()
		if len(a.all()) > 0 && lastErr == nil {
			continue
		}
		err := runCheck(ctx, a.cfg.Check)
		a.checks.mu.Lock()
		if a.checks.begun == begun && ctx.Err() == nil { // else a new rank may have disturbed it
			a.checks.idle = err
		}
		a.checks.mu.Unlock()
	}
}

func (all *checks) state() (begun int, idle error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.begun, all.idle
}

func runCheck(ctx context.Context, command string) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	cmd.Env = os.Environ()
	var output outputEnd
	cmd.Stdout, cmd.Stderr = &output, &output
	err := cmd.Run()
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = fmt.Errorf("it did not end within %v", checkTimeout)
	}
	if text := strings.TrimSpace(logs.LastLines(output, false)); text != "" {
		lastLine := text[strings.LastIndexByte(text, '\n')+1:]
		err = fmt.Errorf("%s (%w)", lastLine, err)
	}
	return unfitError{fmt.Errorf("check failed: %w", err)}
}

// outputEnd keeps the last checkOutput bytes that are written to it.
type outputEnd []byte

func (o *outputEnd) Write(p []byte) (int, error) {
	*o = append(*o, p...)
	*o = (*o)[max(0, len(*o)-checkOutput):]
	return len(p), nil
}

// checkUser refreshes the account of an order. It may wait for a directory service, so it runs
// beside the starts of other ranks.
func (a *Agent) checkUser(ctx context.Context, rank *client.Rank) error {
	a.users.refreshFallback(ctx, rank.Order)
	name := rank.Order.GetUnixUser()
	if name == "" || a.cfg.OwnUser {
		return nil
	}
	u, err := a.users.accounts.Refresh(ctx, name)
	if machine.MayAppear(err) && a.mayBeLateFor(rank.Order) && ctx.Err() == nil {
		return a.refuseAsLate(rank, err)
	}
	_, err = usableUser(u, err)
	if errors.Is(err, client.ErrUnwell) && ctx.Err() == nil {
		return a.blameHost(rank, err)
	}
	if err != nil && ctx.Err() == nil {
		a.logOf(rank).Warn("rank cannot run as its Unix user", "error", err)
	}
	return err
}
