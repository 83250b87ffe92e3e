package submit

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A submission is a world or a job that the cluster has accepted. V is its view.
type submission[V proto.Message] struct {
	name    string
	created interface {
		proto.Message
		GetChanged() bool
		GetGeneration() uint64
		GetNote() string
	}
	uploads []string
	cluster *client.Cluster
	// follow prints the output until the end.
	follow  func() error
	wait    func(ctx context.Context, name string, generation uint64, until client.Until) (V, error)
	outcome func(V) error
}

// report prints notes for a person, and then the job's name, or with wait the job's output.
func (s submission[V]) report(c *base.Globals, cmd *cobra.Command, wait bool) error {
	log := cmd.ErrOrStderr()
	switch {
	case !s.created.GetChanged():
		fmt.Fprintln(log, "muster: job", s.name, "exists already, so nothing new is started")
	case wait:
		fmt.Fprintln(log, "muster: job", s.name, "is submitted")
	}
	if note := s.created.GetNote(); note != "" {
		fmt.Fprintln(log, "muster: job", s.name, render.OneLine(note))
		noteStart(c, cmd, s.cluster, s.name, s.created.GetGeneration())
	}
	for _, dir := range distinct(s.uploads) {
		fmt.Fprintf(log, "muster: files that the program writes into its copy of %s stay on its host; write results to a shared file system\n",
			render.OneLine(dir))
	}
	err := c.Printer(cmd).Message(s.created, func(t *render.Buffer) {
		if !wait { // the standard output belongs to the programs
			t.Line("%s", s.name)
		}
	})
	if err != nil || !wait {
		return err
	}
	return s.attend(c, cmd)
}

// attend prints the output until the submission has ended, and returns its outcome.
func (s submission[V]) attend(c *base.Globals, cmd *cobra.Command) error {
	ctx, cancel := c.IfTimeoutGiven(cmd.Context(), cmd)
	defer cancel()
	cmd.SetContext(ctx)
	var view V
	err := s.follow()
	if err == nil {
		view, err = s.wait(ctx, s.name, s.created.GetGeneration(), client.UntilEnded)
	}
	goesOn := fmt.Sprintf("job %s continues: follow it with 'muster logs %[1]s -f', or stop it with 'muster cancel %[1]s'", s.name)
	switch signal := daemon.SignalOf(ctx); {
	case err == nil:
	case signal != 0:
		return base.WithCode(daemon.SignalExit+int(signal), fmt.Errorf("no longer waiting; %s", goesOn))
	case ctx.Err() != nil:
		return base.TimeoutError("--timeout has passed; " + goesOn)
	default:
		return s.outcomeIfForgotten(c, cmd, fmt.Errorf("wait for job %s: %w", s.name, err))
	}
	if err := c.Printer(cmd).Message(view, func(*render.Buffer) {}); err != nil { // prints only with -o json
		return err
	}
	return s.outcome(view)
}

// outcomeIfForgotten returns the outcome of a job that the cluster has dropped before its end was
// read, as with a retention of 0. For any other job it returns waitErr.
func (s submission[V]) outcomeIfForgotten(c *base.Globals, cmd *cobra.Command, waitErr error) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	generation := s.created.GetGeneration()
	found, err := s.cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: s.name, Generation: generation})
	code, isKnown := int(found.GetJob().GetExitCode()), found.GetJob().GetOnlyHistory()
	if lookup.IsNotFound(err) {
		code, err = lookup.ExitCodeFromEvents(ctx, s.cluster, s.name, generation)
		isKnown = err == nil
	}
	if !isKnown {
		return waitErr
	}
	parse.Warn(cmd.ErrOrStderr(), "job "+s.name+" is gone, so output may be missing; see the retention setting")
	if code == 0 {
		return nil
	}
	return base.WithCode(code, fmt.Errorf("job %s has failed or was stopped", s.name))
}

// jobOutcome returns nil for a completed job, else an error with the exit code of its first cause.
func jobOutcome(job *musterv1.JobView) error {
	c := job.GetCondition()
	asWorld := &musterv1.WorldView{
		// Omits SinceNs, SinceUnixMs, WasLive, Detail: outcome does not read them.
		Condition: &musterv1.Condition{Status: c.GetStatus(), Reason: render.OneLine(c.GetReason())},
		Spec:      &musterv1.WorldSpec{Private: job.GetPrivate()},
	}
	if c.GetStatus() == musterv1.Status_STATUS_FAILED { // otherwise the job has survived that cause
		asWorld.FirstCause = job.GetFirstCause()
	}
	if err := outcome(asWorld); err != nil {
		return base.WithJobCode(fmt.Errorf("job %s: %w", job.GetJob(), err))
	}
	return nil
}

// worldOutcome returns nil for a completed world, else an error with the exit code of its end.
func worldOutcome(world *musterv1.WorldView) error {
	if err := outcome(world); err != nil {
		return base.WithJobCode(&worldError{world.GetWorld(), err})
	}
	return nil
}

// worldError is how a world has ended. Its reason may quote a program.
type worldError struct {
	world string
	err   error
}

func (e *worldError) Error() string {
	return fmt.Sprintf("job %s: %s", e.world, render.OneLine(e.err.Error()))
}

func (e *worldError) Unwrap() error { return e.err }
