package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
)

// stopPatience is how long a job that is stopped waits for the cluster before it signals its own
// ranks. The sender of SIGTERM may follow it with SIGKILL after ten seconds.
const stopPatience = 2 * time.Second

// watchForStop returns a channel that receives the first reason to stop the job, such as the end of
// ctx. Until backgroundCtx ends, it also forwards SIGUSR1, SIGUSR2 and SIGHUP to the ranks.
func (j *job) watchForStop(ctx, backgroundCtx context.Context, localAgent *agent.Agent) <-chan error {
	reasons := make(chan error, 1)
	signals := make(chan os.Signal, 16)
	daemon.Notify(signals, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	hadTerminal := hasTerminal()
	go j.handleSignals(ctx, backgroundCtx, localAgent, signals, hadTerminal, reasons)
	return reasons
}

// handleSignals is the loop of watchForStop. The reasons to stop are the end of ctx, SIGQUIT, a
// closed terminal, an output that has lost its reader, and servers that stay silent.
func (j *job) handleSignals(
	ctx, backgroundCtx context.Context, localAgent *agent.Agent, signals <-chan os.Signal, hadTerminal bool, reasons chan<- error,
) {
	interrupted := ctx.Done()
	noReader := j.output.NoReader()
	silent := j.silent
	stopping := false
	stop := func(reason error) {
		if !stopping {
			reasons <- reason
		}
		stopping = true
		interrupted, noReader, silent = nil, nil, nil // A closed channel would be selected again.
	}
	for {
		select {
		case <-backgroundCtx.Done():
			return
		case <-interrupted:
			stop(&InterruptedError{daemon.SignalOf(ctx), "interrupted by " + unix.SignalName(daemon.SignalOf(ctx))})
		case <-noReader:
			stop(&InterruptedError{syscall.SIGPIPE, "the reader of the output has gone"})
		case <-silent:
			stop(&HeadsLostError{j.maxSilence})
		case s := <-signals:
			switch {
			case s == syscall.SIGQUIT:
				stop(&InterruptedError{syscall.SIGQUIT, "interrupted by SIGQUIT"})
			case s != syscall.SIGHUP: // SIGUSR1 or SIGUSR2
				localAgent.Signal(s.(syscall.Signal))
			case hadTerminal && !hasTerminal():
				stop(&InterruptedError{syscall.SIGHUP, "the terminal was closed"})
			case !stopping && !daemon.ComesWithStop(ctx): // systemd may send SIGHUP along with SIGTERM.
				// During a stop, SIGHUP is not passed on, since it would kill most programs.
				localAgent.Signal(syscall.SIGHUP)
			}
		}
	}
}

// hasTerminal reports whether this process has a controlling terminal.
func hasTerminal() bool {
	terminal, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err == nil {
		_ = terminal.Close()
	}
	return err == nil
}

func (j *job) stop(reason string) error {
	ctx, cancel := context.WithTimeout(context.Background(), j.timeout)
	defer cancel()
	answer, err := j.cluster.Stop(ctx, &musterv1.StopRequest{
		Worlds: []string{j.spec.GetWorld()}, Reason: reason,
	})
	return errors.Join(err, render.UnknownWorlds(answer))
}

// stopWhenAllEnded stops a world with --on-failure keep once its last rank has ended. The cluster
// itself would wait for a restart of the failed ranks.
func (j *job) stopWhenAllEnded(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if ended, err := j.allEnded(ctx); err != nil || !ended {
			continue
		}
		if err := j.stop("every rank has ended"); err != nil {
			fmt.Fprintf(j.log, "muster: cannot stop the world after its last rank exited: %v\n", err)
			continue
		}
		return
	}
}

// allEnded reports whether a rank has failed and all others have ended, too. It lists the ranks
// only after a failure.
func (j *job) allEnded(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, j.timeout)
	defer cancel()
	world, err := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true})
	if err != nil || world.GetFirstCause() == nil {
		return false, err
	}
	world, err = j.world(ctx, &musterv1.ViewRequest{})
	if err != nil {
		return false, err
	}
	ended := uint32(0)
	for _, p := range world.GetProcs() {
		if p.GetAssignment().GetState() == musterv1.Assignment_STATE_ENDED {
			ended++
		}
	}
	return ended > 0 && ended == world.GetWanted(), nil
}
