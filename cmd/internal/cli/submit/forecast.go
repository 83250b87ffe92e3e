package submit

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/rpcstatus"
)

// A submission and a dry run both tell the user when the job starts. That is only a note on stderr,
// so a failure to get the forecast does not fail the command.

const (
	// startPatience is how long submit waits for the forecast of a job that it has created.
	startPatience = 2 * time.Second
	// whatIfPatience is how long a dry run waits for its forecast. The leader gives up earlier.
	whatIfPatience = 10 * time.Second
)

// Forecast returns when the job of a request would start, without creating it. The images must be
// pinned.
func (r Request) Forecast(ctx context.Context, cluster *client.Cluster) (*musterv1.ForecastJobResponse, error) {
	return r.askWhatIf(ctx, cluster, &musterv1.ForecastJobRequest{})
}

// askWhatIf is Forecast for a question with options, to which it adds the submission.
func (r Request) askWhatIf(
	ctx context.Context, cluster *client.Cluster, question *musterv1.ForecastJobRequest,
) (*musterv1.ForecastJobResponse, error) {
	if r.Job == nil {
		world := proto.CloneOf(r.World)
		world.NumberIfTaken, world.Submitter = true, base.AccountName()
		question.Submission = &musterv1.ForecastJobRequest_World{World: world}
	} else {
		job := proto.CloneOf(r.Job.Request)
		job.NumberIfTaken, job.Submitter = true, base.AccountName()
		question.Submission = &musterv1.ForecastJobRequest_Job{Job: job}
	}
	for _, d := range question.GetJob().GetSpec().GetAfter() {
		if err := lookup.Bind(ctx, cluster, d); err != nil {
			return nil, err
		}
	}
	return cluster.ForecastJob(ctx, question)
}

// noteWhatIf tells the user of a dry run when the job would start, and what would start it now.
func (r Request) noteWhatIf(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster) {
	ctx, cancel := context.WithTimeout(cmd.Context(), min(c.Timeout, whatIfPatience))
	defer cancel()
	question := &musterv1.ForecastJobRequest{Advise: true}
	answer, err := r.askWhatIf(ctx, cluster, question)
	log := cmd.ErrOrStderr()
	switch {
	case client.RefusalOf(err).GetDetail().GetCode() == musterv1.Detail_CODE_SPEC_DIFFERS:
		// The request lacks its environment, so even an equal job differs.
		parse.Warn(log, "a job with this name exists already, so nothing new would be started")
	case isRefused(err):
		parse.Warn(log, "a submission would be refused: "+render.OneLine(client.RefusalOf(err).Message))
	case err != nil:
		parse.Warn(log, render.OneLine(err.Error()))
	default:
		beginUnixMs := max(question.GetWorld().GetDeferral().GetBeginUnixMs(), question.GetJob().GetDeferral().GetBeginUnixMs())
		answer.Forecast = render.WithBegin(answer.Forecast, beginUnixMs)
		for _, note := range render.WhatIfNotes(answer) {
			fmt.Fprintln(log, "muster:", note)
		}
	}
}

// isRefused reports whether the cluster has refused a request for good, and was not just busy.
func isRefused(err error) bool {
	refusal := client.RefusalOf(err)
	return refusal != nil && !rpcstatus.Transient(rpcstatus.Error(refusal))
}

// noteStart tells the user when a job that must wait will start, if that is known.
func noteStart(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, name string, generation uint64) {
	ctx, cancel := context.WithTimeout(cmd.Context(), min(c.Timeout, startPatience))
	defer cancel()
	found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name, Generation: generation, Forecast: true})
	if job := found.GetJob(); job.GetForecast().GetStartUnixMs() != 0 {
		fmt.Fprintln(cmd.ErrOrStderr(), "muster: job", name, render.StartClause(job.Forecast, job.StartsByUnixMs, found.NowUnixMs))
	}
}
