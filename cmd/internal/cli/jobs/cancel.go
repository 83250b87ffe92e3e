package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// canceler is one run of `cancel`.
type canceler struct {
	stopFlags
	owner              string
	labels             []string
	mine, pending, yes bool

	c       *base.Globals
	cmd     *cobra.Command
	cluster *client.Cluster
	filter  *musterv1.ListJobsRequest // without patterns
}

func NewCancel(c *base.Globals) *cobra.Command {
	f := &canceler{c: c}
	f.cmd = &cobra.Command{
		Use:   "cancel [JOB | PATTERN …]",
		Short: "Stop jobs, or remove them from the queue",
		Long: `Stop jobs or tasks, or remove them from the queue. Their programs are asked to exit, and are killed
after the grace period (--grace). You can refer to a job by the number at the end of its name.

Patterns, --mine, --pending and --label select whole jobs. They match only your own jobs, unless you
specify --owner. If more than one job matches, the command lists them and asks for confirmation; without
a terminal, it requires --yes. If a name is unknown or a pattern matches nothing, no job is stopped.`,
		Example: `  muster cancel hello-later
  muster cancel 43 sweep-42-7
  muster cancel 'sweep-*' --pending
  muster cancel --owner ada --reason "has left" --yes`,
		Args: func(_ *cobra.Command, args []string) error { return lookup.CheckJobs(args, true) },
		RunE: func(_ *cobra.Command, args []string) error {
			if err := f.parse(args); err != nil {
				return err
			}
			f.cmd.SetContext(base.ForCancel(f.cmd.Context()))
			return c.Connect(func(cluster *client.Cluster) error {
				f.cluster = cluster
				jobs, err := f.find(args)
				isSelection := f.hasFilter() || slices.ContainsFunc(args, lookup.IsPattern)
				if err == nil && isSelection && len(jobs) > 1 && !f.yes {
					err = f.confirm(jobs)
				}
				if err != nil {
					return err
				}
				return f.cancelAll(jobs)
			})
		},
	}
	f.register(f.cmd)
	f.cmd.Flag("grace").Usage = "time for each program to exit before it is killed (default: the job's grace period)"
	f.cmd.Flag("wait").Usage = "wait until the jobs have ended; waits indefinitely unless you specify --timeout"
	flagdef.Bool(f.cmd, &f.mine, "mine", false, "select all your jobs")
	flagdef.Bool(f.cmd, &f.pending, "pending", false, "select only jobs that are Pending")
	flagdef.Labels(f.cmd, &f.labels, "label", nil, "label key=value that the jobs must have; may be repeated")
	flagdef.Text(f.cmd, &f.owner, "owner", "", "user whose jobs to select instead of yours; requires permission to stop them")
	flagdef.Bool(f.cmd, &f.yes, "yes,y", false, "do not ask for confirmation when several jobs are selected")
	return f.cmd
}

func (f *canceler) hasFilter() bool { return f.mine || f.pending || f.owner != "" || len(f.labels) > 0 }

func (f *canceler) parse(args []string) error {
	labels, err := parse.Labels("--label", f.labels)
	switch given := f.cmd.Flags().Changed; {
	case err != nil:
		return err
	case given("owner") && f.owner == "", given("label") && len(labels) == 0: // such as an unset variable of a script
		return parse.Usagef("--owner or --label is empty, which would select unintended jobs: specify a value")
	case f.mine && f.owner != "":
		return parse.Usagef("specify only one of --mine and --owner")
	case len(args) == 0 && !f.hasFilter():
		return parse.Usagef("specify a job, a pattern such as 'sweep-*', or one of --mine, --pending, --label and --owner")
	}
	f.filter = &musterv1.ListJobsRequest{Mine: f.owner == "", Owner: f.owner, Labels: labels}
	if f.pending {
		f.filter.Statuses = []musterv1.Status{musterv1.Status_STATUS_PENDING}
	}
	_, err = f.request(nil) // only to check --grace
	return err
}

// find returns the jobs that the command line means, each once.
func (f *canceler) find(args []string) (jobs []*musterv1.FindJobResponse, _ error) {
	ctx, cancel := context.WithTimeout(f.cmd.Context(), f.c.Timeout)
	defer cancel()
	if len(args) == 0 {
		return f.list(ctx)
	}
	seen := map[string]bool{}
	for _, arg := range args {
		matches, err := f.match(ctx, arg)
		if err != nil {
			return nil, err
		}
		for _, found := range matches {
			run := fmt.Sprint(client.FoundName(found), "/", found.GetJob().GetGeneration())
			if !seen[run] {
				seen[run] = true
				jobs = append(jobs, found)
			}
		}
	}
	return jobs, nil
}

// match returns the jobs that an argument selects, or an error if it selects no job. Filters such
// as --pending apply to a plain name too.
func (f *canceler) match(ctx context.Context, arg string) ([]*musterv1.FindJobResponse, error) {
	if !lookup.IsPattern(arg) && !f.hasFilter() {
		return findAll(ctx, f.cluster, []string{arg})
	}
	pattern, err := lookup.CurrentName(ctx, f.cluster, arg)
	if err != nil {
		return nil, err
	}
	if jobs, err := f.list(ctx, pattern); err != nil || len(jobs) > 0 {
		return jobs, err
	}
	// Omits 10 fields.
	ofAnyOwner := &musterv1.ListJobsRequest{Patterns: []string{pattern}, Labels: f.filter.Labels, Statuses: f.filter.Statuses}
	if others, _ := f.cluster.ListJobs(ctx, ofAnyOwner); len(others.GetJobs()) > 0 {
		return nil, fmt.Errorf("nothing was canceled: %q matches only other users' jobs, such as %s of %s; "+
			"use --owner if you have permission to stop them",
			arg, others.Jobs[0].Job, render.OneLine(cmp.Or(others.Jobs[0].Owner, "no owner")))
	}
	if f.hasFilter() {
		return nil, fmt.Errorf("nothing was canceled: %q matches no job that the flags select; see 'muster jobs'", arg)
	}
	return nil, fmt.Errorf("nothing was canceled: %q matches no job that is waiting or running; see 'muster jobs'", arg)
}

func (f *canceler) list(ctx context.Context, patterns ...string) (jobs []*musterv1.FindJobResponse, _ error) {
	req := proto.CloneOf(f.filter)
	req.Patterns = patterns
	answer, err := f.cluster.ListJobs(ctx, req)
	for _, job := range answer.GetJobs() {
		jobs = append(jobs, &musterv1.FindJobResponse{Job: job})
	}
	return jobs, err
}

func (f *canceler) confirm(jobs []*musterv1.FindJobResponse) error {
	for _, found := range jobs {
		fmt.Fprintln(f.cmd.ErrOrStderr(), render.FoundSentence(found))
	}
	if !terminal.IsTerminal(f.cmd.InOrStdin()) {
		return parse.Usagef("nothing was canceled: canceling these %d jobs requires confirmation, and there is no terminal; "+
			"add --yes", len(jobs))
	}
	answer, err := base.Ask(f.cmd, fmt.Sprintf("Cancel these %d jobs? [y/N] ", len(jobs)))
	if err == nil && !slices.Contains([]string{"y", "yes"}, strings.ToLower(answer)) {
		return errors.New("nothing was canceled")
	}
	return err
}

// cancelAll cancels the jobs, and with --wait awaits their ends. It goes on after a refusal, but
// not when the cluster stops answering.
func (f *canceler) cancelAll(jobs []*musterv1.FindJobResponse) error {
	if len(jobs) == 0 {
		fmt.Fprintln(f.cmd.ErrOrStderr(), "muster: nothing to cancel: no waiting or running job matches the flags")
	}
	// The newest go first. Otherwise they could start on freed hosts, or when their dependency ends.
	slices.SortStableFunc(jobs, func(a, b *musterv1.FindJobResponse) int {
		return cmp.Compare(b.Job.GetGeneration(), a.Job.GetGeneration())
	})
	var stopping []*musterv1.FindJobResponse
	var errs []error
	for _, found := range jobs {
		canceled, err := f.cancelOne(found)
		errs = append(errs, err)
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
			return errors.Join(errs...)
		}
		if canceled && f.wait {
			stopping = append(stopping, found)
		}
	}
	ctx, cancel := f.c.IfTimeoutGiven(f.cmd.Context(), f.cmd)
	defer cancel()
	_, err := waitAll(ctx, f.c.Printer(f.cmd), f.cluster, stopping)
	return errors.Join(append(errs, err)...)
}

func (f *canceler) cancelOne(found *musterv1.FindJobResponse) (canceled bool, err error) {
	ctx, cancel := context.WithTimeout(f.cmd.Context(), f.c.Timeout)
	defer cancel()
	if f.pending { // it may have started while the user read the question
		found, err = f.cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: found.Job.Job, Generation: found.Job.Generation})
		if err != nil {
			return false, err
		}
	}
	text := "Not canceled: %s is no longer Pending."
	isStillSelected := !f.pending || found.Job.GetStatus() == musterv1.Status_STATUS_PENDING
	if isStillSelected {
		how := &musterv1.ChangeJobRequest_Stop{Reason: cmp.Or(f.reason, "canceled"), ProcTimeoutNs: int64(f.procTimeout)}
		canceled, err = f.cluster.CancelJob(ctx, found, how)
		switch {
		case err != nil:
			return false, rewordForPart(err, found) // so that the error does not call a task a job
		case canceled:
			text = "Canceled %s."
		default:
			text = "Nothing to cancel: %s has ended already."
		}
	}
	result := struct {
		Name     string `json:"name"`
		Canceled bool   `json:"canceled"`
	}{client.FoundName(found), canceled}
	return canceled, f.c.Printer(f.cmd).Value(result, func(t *render.Buffer) { t.Line(text, render.FoundSubject(found)) })
}
