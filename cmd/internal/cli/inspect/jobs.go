package inspect

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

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

// jobsPause is the time between two reads of `jobs --watch`.
const jobsPause = time.Second

type jobsFlags struct {
	request          *musterv1.ListJobsRequest
	statuses, labels []string
	since            string
	all, watch       bool
	// ofOtherTeams has the numbers of redacted jobs among the arguments. No pattern matches those.
	ofOtherTeams []uint64
}

func NewJobs(c *base.Globals) *cobra.Command {
	f := &jobsFlags{request: &musterv1.ListJobsRequest{Forecast: true, WithPool: true}}
	cmd := &cobra.Command{
		Use:   "jobs [JOB | PATTERN …]",
		Short: "List your jobs",
		Long: `List your pending and running jobs, and your jobs that ended in the last hour. An array or a job
with roles is shown as one line. To filter the list, specify job names, job numbers or patterns such
as 'sweep-*'. Specifying a task selects its whole array.

Jobs with problems are listed first. These are jobs that hang, leave their GPUs idle, keep
restarting, are slow, or cannot start.

-o json and -o csv also include each job's command, timestamps, exit code, GPU time and peak memory.`,
		Example: `  muster jobs
  muster jobs 'hello*'
  muster jobs --all --status pending --watch
  muster jobs --team vision --since 30d -o csv > jobs.csv`,
		Args:        func(_ *cobra.Command, args []string) error { return lookup.CheckJobs(args, true) },
		Annotations: map[string]string{base.PrintsCSV: "yes"},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.parse(c); err != nil {
				return err
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				if err := f.addPatterns(ctx, cluster, args); err != nil {
					return err
				}
				answer, err := f.list(ctx, cluster)
				switch {
				case err != nil:
					return err
				case f.watch:
					return f.follow(c, cmd, cluster, answer)
				case c.Output == "csv":
					return render.SummariesCSV(cmd.OutOrStdout(), answer)
				default:
					return c.Printer(cmd).Message(answer, func(t *render.Buffer) { t.WriteString(f.table(answer)) })
				}
			})
		},
	}
	flagdef.Bool(cmd, &f.all, "all,a", false, "list all jobs that you are allowed to see, not only your own")
	flagdef.Text(cmd, &f.request.Owner, "owner", "", "owner of the jobs to list, instead of your own jobs")
	flagdef.Text(cmd, &f.request.Team, "team", "", "team whose jobs to list, instead of your own jobs")
	flagdef.Choices(cmd, &f.statuses, "status", nil, "statuses of the jobs to list, such as pending,failed (default: all)")
	flagdef.Labels(cmd, &f.labels, "label", nil, "label that the jobs must have, as key=value; may be repeated")
	flagdef.Text(cmd, &f.since, "since", "1h", "period for which to include ended jobs, as a duration such as 30d, a start date, or all")
	flagdef.Bool(cmd, &f.watch, "watch,w", false, "keep updating the list until you press Ctrl-C, or until --timeout expires if you specify it")
	return cmd
}

// addPatterns narrows the request to the arguments. A task or a replica also selects its job.
func (f *jobsFlags) addPatterns(ctx context.Context, cluster *client.Cluster, args []string) error {
	for _, arg := range args {
		pattern, err := lookup.FullName(ctx, cluster, arg)
		if lookup.IsNotFound(err) {
			if number := numberOfRedactedJob(ctx, cluster, arg); number != 0 {
				f.ofOtherTeams = append(f.ofOtherTeams, number)
				continue
			}
		}
		if err != nil {
			return err
		}
		f.request.Patterns = append(f.request.Patterns, pattern)
		if job := jobOfPart(ctx, cluster, pattern); job != "" {
			f.request.Patterns = append(f.request.Patterns, job)
		}
	}
	return nil
}

// numberOfRedactedJob returns 0 unless an argument is the number of another team's job that the
// setting visibility shows.
func numberOfRedactedJob(ctx context.Context, cluster *client.Cluster, arg string) uint64 {
	number, err := strconv.ParseUint(arg, 10, 64)
	if err != nil {
		return 0
	}
	req := &musterv1.ListJobsRequest{Generations: []uint64{number}, WithPool: true, EndedWithinNs: math.MaxInt64}
	found, _ := cluster.ListJobs(ctx, req) // After a failure, the caller reports its own error.
	if !slices.ContainsFunc(found.GetJobs(), func(job *musterv1.JobSummary) bool { return job.Redacted && job.Generation == number }) {
		return 0
	}
	return number
}

// list reads the jobs that the flags and the arguments select.
func (f *jobsFlags) list(ctx context.Context, cluster *client.Cluster) (*musterv1.ListJobsResponse, error) {
	if len(f.ofOtherTeams) == 0 {
		return cluster.ListJobs(ctx, f.request)
	}
	byNumber := proto.CloneOf(f.request)
	byNumber.Patterns, byNumber.Generations = nil, f.ofOtherTeams
	others, err := cluster.ListJobs(ctx, byNumber)
	if err != nil || len(f.request.Patterns) == 0 {
		return others, err
	}
	named, err := cluster.ListJobs(ctx, f.request)
	if err != nil {
		return nil, err
	}
	named.Jobs = append(named.Jobs, others.Jobs...)
	return named, nil
}

// jobOfPart returns the job of a task or a replica, and "" for any other argument.
func jobOfPart(ctx context.Context, cluster *client.Cluster, arg string) string {
	dash := strings.LastIndex(arg, "-")
	if dash < 0 || !lookup.IsNumber(arg[dash+1:]) || lookup.IsPattern(arg) {
		return ""
	}
	found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: arg}) // If the error lasts, ListJobs reports it.
	if found.GetPart() == nil {
		return ""
	}
	return found.Job.GetJob()
}

// parse checks the flags, and fills in f.request.
func (f *jobsFlags) parse(c *base.Globals) error {
	req := f.request
	period, err := parse.Period(f.since, time.Now())
	if err != nil {
		return parse.Usagef("--since %q: %w", f.since, err)
	}
	if f.watch && c.Output == "csv" {
		return parse.Usagef("--watch cannot be combined with CSV output; omit --watch, or use -o json")
	}
	req.Mine = !f.all && req.Owner == "" && req.Team == ""
	req.EndedWithinNs = int64(period)
	req.Statuses, err = parse.Statuses(f.statuses)
	if err != nil {
		return err
	}
	req.Labels, err = parse.Labels("--label", f.labels)
	return err
}

func (f *jobsFlags) table(answer *musterv1.ListJobsResponse) string {
	t := &render.Buffer{}
	switch {
	case len(answer.GetJobs()) > 0:
		render.Summaries(t, answer, !f.request.Mine)
	case f.request.Mine:
		t.Line("No jobs of yours to list. Use --since to include older jobs, or --all for other users' jobs.")
	default:
		t.Line("No jobs to list. Use --since to include older jobs.")
	}
	return t.String()
}

// follow prints the list whenever its table changes. It waits through outages, with a warning.
func (f *jobsFlags) follow(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, answer *musterv1.ListJobsResponse) error {
	stopFollowing := startFollowing(c, cmd)
	defer stopFollowing()
	ctx := cmd.Context()
	shown := ""
	for {
		if text := asScreen(f.table(answer), terminal.Size(cmd.OutOrStdout())); text != shown {
			shown = text
			if err := c.Printer(cmd).Message(answer, func(t *render.Buffer) { t.WriteString(text) }); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(jobsPause):
		}
		warning := time.AfterFunc(c.Timeout, func() { parse.Warn(cmd.ErrOrStderr(), "the list is outdated: the cluster does not answer") })
		next, err := f.list(ctx, cluster)
		answer = next
		hasWarned := !warning.Stop()
		if hasWarned {
			shown = "" // Even an unchanged list is printed again after the warning.
		}
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// asScreen returns text with the control sequences that clear the terminal, cut to the terminal's
// size. Without a terminal, it returns text with an empty line as a separator.
func asScreen(text string, size *musterv1.WindowSize) string {
	const erase, cutLines, wrapLines = "\x1b[H\x1b[J", "\x1b[?7l", "\x1b[?7h"
	lines := slices.Collect(strings.Lines(text))
	room := int(size.GetRows()) - 1
	if room < 1 {
		return text + "\n"
	}
	if len(lines) > room {
		lines = append(lines[:room-1], fmt.Sprintf("and %d more\n", len(lines)-room+1))
	}
	return erase + cutLines + strings.Join(lines, "") + wrapLines
}
