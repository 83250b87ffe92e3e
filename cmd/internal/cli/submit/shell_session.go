package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/attend"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/inspect"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// endPatience is how long the cluster may take to learn why a shell has ended.
	endPatience = 3 * time.Second
	// reasonInterval is the least time between two lines on why a shell waits.
	reasonInterval = 30 * time.Second
	// quietPull is how long a shell waits for its image in silence. A cached one needs far less.
	quietPull = 3 * time.Second
)

var errGone = errors.New("is gone: it was deleted, or the cluster was restored from a backup without it; open a new shell")

// A shell is one run of `muster shell`. It creates a job, waits until rank 0 runs, attaches the
// terminal to an exec beside that rank, and finally stops the job. shell_scripts.go describes how
// the job ends if this process cannot stop it.
type shell struct {
	c          *base.Globals
	cmd        *cobra.Command
	cluster    *client.Cluster
	lease      *attend.Lease
	keyboard   inspect.Keyboard
	name       string
	generation uint64
	// attempt and order identify the run of rank 0 beside which the shell has started.
	attempt uint32
	order   uint64
}

func (s *shell) run(f *specflags.Submit, req *musterv1.UpsertWorldRequest) (err error) {
	ctx, cancel := signal.NotifyContext(s.cmd.Context(), syscall.SIGHUP) // the window was closed
	defer cancel()
	s.cmd.SetContext(ctx)
	s.lease, err = attend.Take(s.c, s.cmd, s.cluster)
	if err != nil {
		return err
	}
	defer s.lease.Close()
	if err := s.create(f, req); err != nil {
		return err
	}
	defer s.stop()
	err = s.attend(ctx)
	for s.mayReplaceShell(ctx, err) {
		fmt.Fprintf(s.cmd.ErrOrStderr(), "\nmuster: the shell has ended because its host's agent stopped; "+
			"opening a new one in %s\n", s.name)
		err = s.attend(ctx)
	}
	if ctx.Err() != nil && daemon.SignalOf(ctx) == 0 { // SignalOf does not report the SIGHUP caught above
		return base.SilentExit(daemon.SignalExit + int(syscall.SIGHUP))
	}
	return err
}

// mayReplaceShell reports whether a shell that ran was lost, while its job goes on.
func (s *shell) mayReplaceShell(ctx context.Context, err error) bool {
	aborted, isAborted := errors.AsType[inspect.AbortedError](err)
	return isAborted && aborted.HadOutput && ctx.Err() == nil
}

// attend waits for the job, and connects the terminal until the shell has ended.
func (s *shell) attend(ctx context.Context) error {
	start := &musterv1.ExecStart{
		World:    s.name,
		Lease:    s.lease.ID(),
		Command:  [][]byte{[]byte("/bin/sh"), []byte("-c"), []byte(linksScript() + enterScript), []byte("muster"), []byte(os.Getenv("SHELL"))},
		Terminal: &musterv1.ExecTerminal{Term: strings.ToValidUTF8(os.Getenv("TERM"), "")},
	}
	running, err := s.enter(ctx, start)
	if err != nil {
		return err
	}
	warnCtx, stopWarnings := context.WithCancel(ctx)
	var warner sync.WaitGroup
	warner.Go(func() { s.warnOfEnds(warnCtx) })
	err = inspect.AttachTerminal(ctx, s.cmd, start, running, &s.keyboard)
	stopWarnings()
	warner.Wait()
	running.Close()
	if cause := s.awaitEnd(ctx, err); cause != nil && err != nil {
		fmt.Fprintln(s.cmd.OutOrStdout()) // after the prompt
		return cause
	}
	return err
}

// poll calls done with the world and its rank 0 until that returns true, also through outages. It
// is quick at first, since an idle pool starts a job within milliseconds.
func (s *shell) poll(ctx context.Context, done func(*musterv1.WorldView, *musterv1.ProcView) bool) error {
	q := &musterv1.ViewRequest{Worlds: []string{s.name}, Generation: s.generation, IncludeEnded: true, Ranks: []uint32{0}}
	const firstPause, maxPause = 10 * time.Millisecond, 2 * time.Second
	began := time.Now()
	for {
		view, err := s.cluster.View(ctx, q)
		if err != nil {
			return err
		}
		if len(view.Worlds) == 0 {
			return base.WithCode(base.ExitHostFault, fmt.Errorf("job %s %w", s.name, errGone))
		}
		world := view.Worlds[0]
		rank0 := cmp.Or(world.Procs...) // nil if the view has none
		if done(world, rank0) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(min(firstPause+time.Since(began)/10, maxPause)):
		}
	}
}

// enter waits until rank 0 runs, and starts the shell there. Since the wait may have taken hours,
// it retries a failed start, as during an election, unless the refusal is REASON_FULL. If a failed
// start has left a shell behind, that shell does no harm.
func (s *shell) enter(ctx context.Context, start *musterv1.ExecStart) (running *client.Exec, failure error) {
	ctx, cancel := s.c.IfTimeoutGiven(base.ForWait(ctx), s.cmd)
	defer cancel()
	explain := s.explainer(ctx)
	err := s.poll(ctx, func(world *musterv1.WorldView, rank *musterv1.ProcView) bool {
		status := world.GetCondition().GetStatus()
		switch {
		case lacksTools(world): // that also explains a start that has failed
			failure = s.ended(world)
			return true
		case isEnding(world) || status == musterv1.Status_STATUS_COMPLETED:
			failure = cmp.Or(failure, s.ended(world))
			return true
		case rank.GetAssignment().GetState() != musterv1.Assignment_STATE_STARTED || status == musterv1.Status_STATUS_RESTARTING:
			explain(world)
			return false
		}
		requestCtx, cancel := context.WithTimeout(ctx, s.c.Timeout)
		defer cancel()
		start.Terminal.Size = terminal.Size(s.cmd.OutOrStdout(), s.cmd.InOrStdin())
		s.attempt, s.order = world.Attempt, rank.Assignment.Order
		running, failure = s.cluster.Exec(requestCtx, start)
		if failure == nil {
			s.keyboard.Direct(running)
			fmt.Fprintf(s.cmd.ErrOrStderr(), "muster: %s runs on %s\n", s.name, render.OneLine(rank.Machine))
		}
		return failure == nil || client.RefusalOf(failure).GetReason() == musterv1.Reason_REASON_FULL
	})
	if errors.Is(err, context.DeadlineExceeded) {
		err = base.TimeoutError(s.name + " has not started within --timeout; request fewer resources, or increase the timeout")
	}
	return running, cmp.Or(err, failure)
}

// explainer returns a function that prints why the job waits, when the reason changes.
func (s *shell) explainer(ctx context.Context) func(*musterv1.WorldView) {
	var shown string
	var shownAt time.Time
	began := time.Now()
	show := func(why string) {
		if why != shown && time.Since(shownAt) > reasonInterval {
			fmt.Fprintf(s.cmd.ErrOrStderr(), "muster: %s %s\n", s.name, why)
			shown, shownAt = why, time.Now()
		}
	}
	return func(world *musterv1.WorldView) {
		queue, _ := s.cluster.Queue(ctx, &musterv1.QueueRequest{Worlds: []string{s.name}}) // poll reports a lasting error
		for _, waiting := range queue.GetWorlds() {
			show("waits: " + render.WaitText(waiting, queue.NowUnixMs))
		}
		if world.GetSpec().GetExec().GetImage() == nil || time.Since(began) < quietPull {
			return
		}
		if found, _ := s.cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: s.name}); found.GetJob().GetPull() != nil {
			show(render.OneLine(found.Job.Reason))
		}
	}
}

// awaitEnd waits briefly for rank 0 to complete, after the shell's exec has returned execErr. It
// returns the cause if the job has ended before the shell, and nil if the cluster does not answer.
func (s *shell) awaitEnd(ctx context.Context, execErr error) (cause error) {
	ctx, cancel := context.WithTimeout(ctx, endPatience)
	defer cancel()
	err := s.poll(ctx, func(world *musterv1.WorldView, rank *musterv1.ProcView) bool {
		switch {
		case rank.GetHealth() == musterv1.Health_HEALTH_COMPLETED:
			return true
		case isEnding(world), world.FirstCause != nil, world.Attempt != s.attempt:
			cause = s.ended(world)
		case rank.GetAssignment().GetOrder() != s.order: // neither a restart of the rank nor a restore leaves a cause
			cause = base.WithCode(base.ExitHostFault,
				fmt.Errorf("%s has ended: its rank 0 was restarted, or an earlier state was restored; open a new shell", s.name))
		}
		return cause != nil
	})
	// A shell that has exited by itself keeps its code, even if its job was deleted at once.
	code, hasCode := errors.AsType[base.SilentExit](execErr)
	exitedByItself := hasCode && code < daemon.SignalExit
	if errors.Is(err, errGone) && !exitedByItself {
		return err
	}
	return cause
}

func isEnding(world *musterv1.WorldView) bool {
	switch world.GetCondition().GetStatus() {
	case musterv1.Status_STATUS_STOPPING, musterv1.Status_STATUS_STOPPED, musterv1.Status_STATUS_FAILED:
		return true
	}
	return false
}

// ended returns the error for a job that has ended before its shell.
func (s *shell) ended(world *musterv1.WorldView) error {
	cause := world.FirstCause
	if n := len(world.EarlierCauses); cause == nil && n > 0 && !isEnding(world) {
		cause = world.EarlierCauses[n-1]
	}
	code, advice := base.ExitHostFault, "see 'muster explain "+s.name+"'"
	switch cause.GetFault() {
	case musterv1.Cause_FAULT_TIME_LIMIT:
		code, advice = base.ExitTimeLimit, "specify a longer --time for the next shell"
	case musterv1.Cause_FAULT_PREEMPTION:
		advice = "omit --preemptible to keep a shell from being preempted"
	}
	if lacksTools(world) {
		advice = "a shell needs mkfifo and sleep in its image; add them, or use 'muster submit --wait'"
	}
	why := render.OneLine(cmp.Or(cause.GetText(), world.GetCondition().GetReason()))
	return base.WithCode(code, fmt.Errorf("%s has ended: %s; %s", s.name, why, advice))
}

// stop ends the job at once. If the request fails, the host or the leader ends the job later.
func (s *shell) stop() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.cmd.Context()), endPatience)
	defer cancel()
	_, err := s.cluster.Stop(ctx, &musterv1.StopRequest{Worlds: []string{s.name}, Generation: s.generation, Reason: "its caller has left"})
	if err != nil {
		parse.Warn(s.cmd.ErrOrStderr(), fmt.Sprintf("%s will end by itself: %v", s.name, err))
	}
}
