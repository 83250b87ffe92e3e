package batch

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	"muster/transport/client"
)

func newSqueue(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "squeue [OPTION…]",
		Short: "List jobs as Slurm's squeue does",
		Long: `List pending and running jobs, with the same options and output as Slurm's squeue. The list includes
jobs submitted with 'muster submit'. With -t, it can also include jobs that ended in the last five
minutes.

Filter jobs with -j, -u, --me, -n, -t, -p, -A, -q and -w. Format the output with -h, -l, -r, -S, -o, -O
and --start. --helpformat lists the fields for -o, and --helpFormat lists the fields for -O. --json uses
the format of Slurm 24.11.

The start time of a pending job is a forecast, which assumes that every job uses its whole time limit.`,
		Example: `  muster squeue
  muster squeue --me -t pending --start
  muster squeue -n report -o '%j|%T|%r'`,
	}, syntax{options: squeueOptions}, runSqueue)
}

func squeueOptions() slurm.Options {
	return slices.Concat(
		slurm.Works(`j|jobs= u|user|users= me n|name= t|states= p|partition|partitions= A|account|accounts= w|nodelist|nodes=
			h|noheader l|long r|array S|sort= o|format= O|Format= start a|all hide local M|clusters=
			q|qos= json[=] helpformat helpFormat`),
		slurm.Works("only-job-state expand-patterns").Unabbreviated(),
		slurm.Refused("notme", "list the other users with -u").Unabbreviated(),
		slurm.Site("v|verbose federation sibling noconvert array-unique"),
		slurm.Refused("R|reservation= L|licenses=", "filter with -p, -A or -n"),
		slurm.Refused("s|steps[=]", "'muster ps JOB' lists the ranks of a job"),
		slurm.Refused("i|iterate=", "use 'muster jobs --watch'"),
		slurm.Refused("yaml[=]", "use --json"),
	)
}

// The standard formats of squeue.
const (
	queueFormat      = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R"
	longQueueFormat  = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R"
	startQueueFormat = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R"
)

// A queueReport is the form in which squeue prints rows.
type queueReport struct {
	layout                           *layout[*jobRow]
	order                            func(a, b *jobRow) int
	titles, showsDate, unfoldsArrays bool
	isJSON                           bool
}

func runSqueue(k *call) error {
	if len(k.args) > 0 {
		return fmt.Errorf("unrecognized argument %.80q: specify jobs with -j 7,8", k.args[0])
	}
	if k.asksForFields() {
		return queueFields().printHelp(k)
	}
	q, err := k.newJobQuery(valuesOf(k.given, "jobs"))
	if err != nil {
		return err
	}
	report, err := newQueueReport(k, q)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(q.states, jobState.hasEnded) {
		q.endedWithin = minJobAge
	}
	q.withPool = true
	q.takesUnsigned = true // or a script that polls its jobs would take those for ended
	// Nearly all memory stays in use until the rows are printed, so a collection frees little.
	usualPercent := debug.SetGCPercent(400)
	defer debug.SetGCPercent(usualPercent)
	var rows []*jobRow
	isKnown := true
	err = k.connectForJobs(q.ids, func(ctx context.Context, cluster *client.Cluster) (err error) {
		rows, err = q.read(ctx, cluster)
		// Slurm fails for a single id that it does not know, but not for one that a filter rejects.
		if err == nil && len(rows) == 0 && len(q.ids) == 1 {
			isKnown, err = isRecent(ctx, cluster, q.ids[0])
		}
		return err
	})
	switch {
	case err != nil:
		return err
	case !isKnown:
		return k.failf("slurm_load_jobs error: %v", slurm.ErrNoJob)
	}
	return report.print(k.cmd.OutOrStdout(), rows)
}

// isRecent reports whether the job of an id lives, or has ended within minJobAge.
func isRecent(ctx context.Context, cluster *client.Cluster, id jobID) (bool, error) {
	found, err := findIDs(ctx, cluster, []jobID{id}, true)
	if err != nil {
		return false, err
	}
	job := found.jobs[found.ids[0].number]
	if job == nil {
		return false, nil
	}
	return job.EndedUnixMs == 0 || found.nowMs-job.EndedUnixMs <= minJobAge.Milliseconds(), nil
}

// failf prints an error without the usual prefix, and returns the exit code 1. It is for errors
// that Slurm prints in this way, since clients compare the whole line.
func (k *call) failf(format string, args ...any) error {
	fmt.Fprintln(k.cmd.ErrOrStderr(), render.OneLine(fmt.Sprintf(format, args...)))
	return base.SilentExit(base.ExitFailed)
}

// newQueueReport reads the options for the output, and adds their needs to the query.
func newQueueReport(k *call, q *jobQuery) (report *queueReport, err error) {
	report = &queueReport{titles: !k.given.Has("noheader"), showsDate: k.given.Has("long"), unfoldsArrays: k.given.Has("array")}
	q.unfoldsArrays = report.unfoldsArrays
	format, order := queueFormat, "P,t" // by partition, then by state
	switch {
	case k.given.Has("start"):
		format, order = startQueueFormat, "S"
		if q.states == nil {
			q.states = []jobState{statePending}
		}
	case k.given.Has("long"):
		format = longQueueFormat
	}
	if k.given.Has("json") { // as under Slurm, it takes no format and no order
		report.isJSON = true
		q.provide(isDetail | isDependency | isPartition | isForecast)
		return report, nil
	}
	fields := queueFields()
	report.layout, err = fields.parseLayout(k, format)
	if err != nil {
		return nil, err
	}
	q.provide(traitsOf(report.layout.columns))
	var traits fieldTraits
	chosenOrder := cmp.Or(k.given.Value("sort"), k.variable("SORT"))
	report.order, traits, err = fields.parseOrder(cmp.Or(chosenOrder, order))
	if chosenOrder != "" { // the standard order alone is not worth a listing of the hosts
		q.provide(traits)
	}
	return report, err
}

func (p *queueReport) print(out io.Writer, rows []*jobRow) error {
	staysFolded := func(r *jobRow) bool { return !p.unfoldsArrays && r.mayFold() }
	if p.isJSON {
		return printQueueJSON(out, eachRow(rows, staysFolded))
	}
	if p.showsDate && p.titles {
		fmt.Fprintln(out, time.Now().Format(time.ANSIC))
	}
	slices.SortStableFunc(rows, p.order)
	return p.layout.print(out, eachRow(rows, staysFolded), p.titles)
}
