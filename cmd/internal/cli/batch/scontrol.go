package batch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newScontrol(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "scontrol [-o] COMMAND",
		Short: "Show, hold and change jobs as Slurm's scontrol does",
		Long: `Run one of the Slurm scontrol commands that scripts commonly use:

  show hostnames [LIST]             print one host per line (default: the hosts of the current job)
  show hostlist HOSTS               compress host names into a hostlist expression
  show job|node|partition [NAME]    print records; with -o, print one record per line
  show job [ID] --json              print jobs in the JSON format of Slurm 24.11
  show config, ping                 respond to tools that check for Slurm
  requeue ID…                       release a job's hosts, and return the job to the queue
  hold|uhold|release ID…            keep jobs out of the queue, or let them back in
  requeuehold ID…                   requeue a job, and hold it
  update JobId=ID KEY=VALUE…        change a job

The keys of update are TimeLimit (+TIME and -TIME are relative), StartTime, ArrayTaskThrottle, and
Dependency, whose empty value removes all dependencies. If an administrator uses hold, the owner
cannot release the job; after uhold, the owner can.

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
	advice := "use show, hold, release, requeue, update or ping"
	switch verb, args := strings.ToLower(k.args[0]), k.args[1:]; verb {
	case "show", "sho", "sh":
		return k.show(args)
	case "ping":
		return k.ping()
	case "requeue":
		return k.changeJobs(args, requeueWith(nil))
	case "requeuehold":
		return k.changeJobs(args, requeueWith(&musterv1.Hold{Kind: musterv1.Hold_KIND_USER}))
	case "hold":
		return k.changeNamedJobs(args, holdAs(musterv1.Hold_KIND_ADMIN))
	case "uhold", "holdu":
		return k.changeNamedJobs(args, holdAs(musterv1.Hold_KIND_USER))
	case "release":
		return k.changeNamedJobs(args, release)
	case "update":
		return k.updateJob(args)
	case "help":
		return k.cmd.Help()
	case "version":
		_, err := fmt.Fprintln(k.cmd.OutOrStdout(), "slurm", slurm.Version)
		return err
	case "suspend", "resume":
		advice = "stop the job with requeuehold, and let it start again with release"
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
