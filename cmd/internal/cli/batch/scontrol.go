package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newScontrol(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "scontrol [-o] COMMAND",
		Short: "Show and requeue jobs as Slurm's scontrol does",
		Long: `Run one of the Slurm scontrol commands that scripts commonly use:

  show hostnames [LIST]             print one host per line (default: the hosts of the current job)
  show hostlist HOSTS               compress host names into a hostlist expression
  show job|node|partition [NAME]    print records; with -o, print one record per line
  show job [ID] --json              print jobs in the JSON format of Slurm 24.11
  show config, ping                 respond to tools that check for Slurm
  requeue ID…                       release a job's hosts, and return the job to the queue
  update JobId=ID TimeLimit=TIME    change a time limit; +TIME and -TIME are relative

Inside a job, you can show and requeue that job without logging in.`,
		Example: `  muster scontrol show hostnames 'gpu[08-10],login'
  muster scontrol show job 7
  muster scontrol update JobId=7 TimeLimit=+1:00:00`,
	}, syntax{options: scontrolOptions}, runScontrol)
}

func scontrolOptions() slurm.Options {
	return slices.Concat(
		slurm.Works("o|oneliner d|details a|all hide local Q|quiet h|help M|clusters= json[=]"),
		slurm.Site("v|verbose federation sibling F|future"),
		slurm.Refused("u|uid=", "log in as that user with 'muster login'"),
		slurm.Refused("yaml[=]", "use 'scontrol show job --json' or 'muster hosts -o json'"),
	)
}

func runScontrol(k *call) error {
	if err := k.checkQuery(); err != nil {
		return err
	}
	if len(k.args) == 0 {
		return errors.New("there is no interactive mode: specify a command, such as 'show job'")
	}
	advice := "use show, requeue, update or ping"
	switch verb, args := strings.ToLower(k.args[0]), k.args[1:]; verb {
	case "show", "sho", "sh":
		return k.show(args)
	case "ping":
		return k.ping()
	case "requeue":
		return k.changeJobs(args, requeueRow)
	case "update":
		return k.updateJob(args)
	case "help":
		return k.cmd.Help()
	case "version":
		_, err := fmt.Fprintln(k.cmd.OutOrStdout(), "slurm", slurm.Version)
		return err
	case "hold", "uhold", "release", "suspend", "resume", "requeuehold":
		advice = "stop the job with scancel, and repeat it later with 'muster again'"
	case "top":
		advice = "use 'muster world update JOB --priority'"
	case "reboot":
		advice = "use 'muster drain'"
	}
	return fmt.Errorf("invalid keyword: %.80s: Muster does not support it; %s", k.args[0], advice)
}

func (k *call) ping() error {
	if k.given.Has("json") {
		return errNoJSON
	}
	return k.withOwnCredential(func(ctx context.Context, cluster *client.Cluster) error {
		leader, err := cluster.FindLeader(ctx)
		if err != nil {
			fmt.Fprintf(k.cmd.OutOrStdout(), "Slurmctld(primary) at %s is DOWN\n", clusterName)
			return err
		}
		_, err = fmt.Fprintf(k.cmd.OutOrStdout(), "Slurmctld(primary) at %s is UP\n", leader.Node)
		return err
	})
}

// A rowChange changes the job or the element of a living row.
type rowChange func(context.Context, *client.Cluster, *jobRow) error

// changeJobs calls change for the living rows of each id. It goes on after an id that is refused.
func (k *call) changeJobs(idLists []string, change rowChange) error {
	ids, err := parseJobIDs(idLists)
	if err != nil || ids == nil {
		return cmp.Or(err, errors.New("specify a job id"))
	}
	var failure error
	report := func(id jobID, err error) {
		if err != nil {
			failure = k.failFor(id, err)
		}
	}
	// The job of this process goes last, since a requeue ends this process.
	isOwn := func(id jobID) bool { return areOwnJob([]jobID{id}) }
	if others := slices.DeleteFunc(slices.Clone(ids), isOwn); len(others) > 0 {
		report(others[len(others)-1], k.changeOtherJobs(others, change, report))
	}
	for _, id := range ids {
		if isOwn(id) {
			report(id, k.changeOwnJob(id, change))
		}
	}
	return failure
}

// failFor prints the error of one id as Slurm does.
func (k *call) failFor(id jobID, err error) error {
	what, remedy, hasRemedy := strings.Cut(render.ErrorText(err), "; ")
	if _, isSlurms := errors.AsType[slurm.Message](err); isSlurms {
		what += fmt.Sprint(" for job ", id)
	} else { // those words would not continue our own sentence
		what += fmt.Sprintf(" (job %v)", id)
	}
	if hasRemedy {
		what += "; " + remedy
	}
	failure := k.failf("%s", what)
	if partial, isPartial := errors.AsType[*partialChange](err); isPartial {
		return k.failf("Changed: %s. Not changed: %s.", partial.changed, partial.unchanged)
	}
	return failure
}

// changeOtherJobs reads all ids at once, and reports the result of each but the last. It returns
// that one, to which WithClient may add advice on credentials.
func (k *call) changeOtherJobs(ids []jobID, change rowChange, report func(jobID, error)) error {
	return k.WithClient(k.cmd, func(muster *client.Client) error {
		q := &jobQuery{ids: ids, endedWithin: unlimited, details: true}
		rowsOfID, err := withTimeout(k, q.readEach, muster.Cluster())
		for i, rows := range rowsOfID {
			ctx, cancel := context.WithTimeout(k.cmd.Context(), k.Timeout)
			err = changeRows(ctx, muster.Cluster(), rows, change)
			cancel()
			if i < len(ids)-1 {
				report(ids[i], err)
			}
		}
		return err
	})
}

// changeOwnJob tries the rank's credential first, which may requeue its own job or element. If the
// cluster refuses that credential, k.Cluster tries the owner's login.
func (k *call) changeOwnJob(id jobID, change rowChange) error {
	do := func(ctx context.Context, cluster *client.Cluster) error {
		q := &jobQuery{ids: []jobID{id}, endedWithin: unlimited, details: true}
		rows, err := q.read(ctx, cluster)
		if err != nil {
			return err
		}
		return changeRows(ctx, cluster, rows, change)
	}
	err := k.withOwnCredential(do)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_ALLOWED {
		return k.Cluster(k.cmd, do)
	}
	return err
}

// changeRows calls change for the living ones among the rows of one id.
func changeRows(ctx context.Context, cluster *client.Cluster, rows []*jobRow, change rowChange) (failure error) {
	if len(rows) == 0 {
		return slurm.ErrNoJob
	}
	living := slices.DeleteFunc(slices.Clone(rows), func(r *jobRow) bool { return r.state.hasEnded() })
	if len(living) == 0 {
		return fmt.Errorf("%w ('muster again %s' runs it again)", slurm.ErrFinished, rows[0].job.Job)
	}
	var changed, unchanged []uint32
	for _, r := range living {
		err := change(ctx, cluster, r)
		if err == nil {
			changed = append(changed, r.indexes...)
		} else {
			unchanged = append(unchanged, r.indexes...)
		}
		failure = cmp.Or(failure, err)
	}
	if len(changed) == 0 || len(unchanged) == 0 {
		return failure
	}
	array := living[0].job
	return &partialChange{error: failure, changed: idOfElements(array, changed), unchanged: idOfElements(array, unchanged)}
}

// partialChange is the first error of a change that other elements of the array have accepted.
type partialChange struct {
	error
	changed, unchanged string // ids such as 7_[1-3]
}

func (p *partialChange) Unwrap() error { return p.error }

func idOfElements(array *musterv1.JobSummary, indexes []uint32) string {
	r := jobRow{job: array, indexes: slices.Sorted(slices.Values(indexes))}
	return r.id()
}

func requeueRow(ctx context.Context, cluster *client.Cluster, r *jobRow) error {
	if r.state == statePending {
		return slurm.ErrPending
	}
	for _, w := range r.livingWorlds() {
		req := &musterv1.RestartRequest{World: w.World, Generation: w.Generation, All: true, Requeue: true}
		if _, err := cluster.Restart(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

func (r *jobRow) livingWorlds() []*musterv1.WorldView {
	return slices.DeleteFunc(slices.Clone(r.worlds), render.HasEnded)
}

// updateJob takes words such as JobId=7 and TimeLimit=+30.
func (k *call) updateJob(words []string) error {
	var idLists []string
	var limit string
	for len(words) > 0 {
		key, value, hasValue := strings.Cut(words[0], "=")
		words = words[1:]
		if !hasValue && len(words) > 0 { // as in "update job 7"
			value, words = words[0], words[1:]
		}
		switch strings.ToLower(key) {
		case "jobid", "job":
			idLists = append(idLists, value)
		case "timelimit", "time":
			limit = value
		case "timelimit+", "timelimit-":
			limit = key[len(key)-1:] + value // TimeLimit+=30 means TimeLimit=+30
		case "nodename", "node", "state", "reason": // `muster drain` would interrupt jobs, unlike Slurm's
			return errors.New("cannot update a node; for State=DRAIN use 'muster cordon HOST', " +
				"and for State=RESUME 'muster uncordon HOST'")
		default:
			return fmt.Errorf("cannot update %.80s, only the TimeLimit of a JobId; "+
				"see 'muster world update' and 'muster job scale', or resubmit the job to change its GPUs, CPUs or memory", key)
		}
	}
	newLimit, err := parseNewLimit(limit)
	if err != nil {
		return fmt.Errorf("TimeLimit=%.80s: %w", limit, err)
	}
	return k.changeJobs(idLists, func(ctx context.Context, cluster *client.Cluster, r *jobRow) error {
		if len(r.livingWorlds()) == 0 {
			return fmt.Errorf("%w; its limit cannot change while it waits for other jobs or tasks, so try again later", slurm.ErrPending)
		}
		for _, w := range r.livingWorlds() {
			limit, err := newLimit(time.Duration(w.Spec.GetTimeLimitNs()))
			if err != nil {
				return err
			}
			req := &musterv1.SetTimeLimitRequest{World: w.World, Generation: w.Generation, TimeLimitNs: int64(limit)}
			if _, err := cluster.SetTimeLimit(ctx, req); err != nil {
				return err
			}
		}
		return nil
	})
}

// parseNewLimit returns a function from the present time limit to the new one. 0 is unlimited.
func parseNewLimit(text string) (func(time.Duration) (time.Duration, error), error) {
	span, adds := strings.CutPrefix(text, "+")
	span, subtracts := strings.CutPrefix(span, "-")
	change, err := slurm.ParseTime(span)
	if subtracts {
		change = -change
	}
	return func(old time.Duration) (time.Duration, error) {
		switch {
		case !adds && !subtracts:
			return change, nil
		case old == 0 || old+change <= 0:
			return 0, errors.New("the job has no time limit, or the new limit would not be positive; specify TimeLimit without a sign")
		}
		return old + change, nil
	}, err
}
