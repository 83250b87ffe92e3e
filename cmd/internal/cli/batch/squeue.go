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
		Long: `List the jobs that wait or run, with the options and the output of Slurm's squeue. That includes the
jobs of 'muster submit'. With -t, it also lists jobs that have ended in the last five minutes.

-j, -u, --me, -n, -t, -p, -A and -w select jobs. -h, -l, -r, -S, -o, -O and --start shape the output.
An unknown field is refused with the list of all fields.`,
		Example: `  muster squeue
  muster squeue --me -t pending --start
  muster squeue -n report -o '%j|%T|%r'`,
	}, syntax{options: squeueOptions}, runSqueue)
}

func squeueOptions() slurm.Options {
	return slices.Concat(
		slurm.Works(`j|jobs= u|user|users= me n|name= t|states= p|partition|partitions= A|account|accounts= w|nodelist|nodes=
			h|noheader l|long r|array S|sort= o|format= O|Format= start a|all hide local M|clusters=`),
		slurm.Site("v|verbose federation sibling noconvert array-unique"),
		slurm.Refused("q|qos= R|reservation= L|licenses=", "select by -p, -A or -n"),
		slurm.Refused("s|steps[=]", "'muster ps JOB' lists the ranks of a job"),
		slurm.Refused("i|iterate=", "use 'muster jobs --watch'"),
		slurm.Refused("json yaml", "use 'muster jobs -o json'"),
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
}

func runSqueue(k *call) error {
	if len(k.args) > 0 {
		return fmt.Errorf("unrecognized argument %.80q: name jobs with -j 7,8", k.args[0])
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
	found, err := findIDs(ctx, cluster, []jobID{id})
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
	fields := queueFields()
	report.layout, err = fields.parseLayout(k, format)
	if err != nil {
		return nil, err
	}
	var traits fieldTraits
	report.order, traits, err = fields.parseOrder(cmp.Or(k.given.Value("sort"), k.variable("SORT"), order))
	q.details = report.layout.has(isDetail) || traits&isDetail != 0
	q.dependencies = report.layout.has(isDependency)
	return report, err
}

func (p *queueReport) print(out io.Writer, rows []*jobRow) error {
	if p.showsDate && p.titles {
		fmt.Fprintln(out, time.Now().Format(time.ANSIC))
	}
	slices.SortStableFunc(rows, p.order)
	staysFolded := func(r *jobRow) bool { return !p.unfoldsArrays && r.mayFold() }
	return p.layout.print(out, eachRow(rows, staysFolded), p.titles)
}
