package base

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// squeue shows the --job-name of a batch job, so people give it to other commands. Many jobs may
// share that title. No command guesses which one is meant, but its error names the latest.

// titleLabel is slurm.LabelName, which this package may not import.
const titleLabel = ".title"

// titleHintAge is how long after its end a job is named. It bounds the search of the history.
const titleHintAge = 7 * 24 * time.Hour

// unknownJob returns the name of the job that a server or a command did not find, or "".
func unknownJob(err error) string {
	if unknown, ok := errors.AsType[render.NoJobError](err); ok {
		return unknown.Name
	}
	detail := client.RefusalOf(err).GetDetail()
	switch detail.GetCode() {
	case musterv1.Detail_CODE_NO_SUCH_JOB, musterv1.Detail_CODE_NO_SUCH_RANK:
		return cmp.Or(detail.Args...)
	}
	return ""
}

// withTitleHint adds an id to the error for an unknown job, if a job of the caller has that title.
func (c *Globals) withTitleHint(cmd *cobra.Command, cluster *client.Cluster, err error) error {
	if ExitCode(err) != ExitFailed {
		return err
	}
	title := unknownJob(err)
	if !regexp.MustCompile(`^[\pL_]`).MatchString(title) { // a number is an id already
		return err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	list, _ := cluster.ListJobs(ctx, &musterv1.ListJobsRequest{ // a failure only costs the hint
		Mine:          true,
		Labels:        []*musterv1.Label{{Key: titleLabel, Value: title}},
		EndedWithinNs: int64(titleHintAge),
	})
	if len(list.GetJobs()) == 0 {
		return err
	}
	latest := slices.MaxFunc(list.Jobs, func(a, b *musterv1.JobSummary) int { return cmp.Compare(a.Generation, b.Generation) })
	return fmt.Errorf("%w; for your latest batch job with --job-name %s, use its id %d", err, title, latest.Generation)
}
