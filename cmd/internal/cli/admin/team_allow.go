package admin

import (
	"context"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

type allowFlags struct {
	maxGPUs, priority parse.Amount
	lasts             parse.TimeLimit
	remove            bool
}

func newTeamAllow(c *base.Globals) *cobra.Command {
	f := &allowFlags{maxGPUs: parse.Amount{Most: math.MaxUint32}, priority: parse.Amount{Most: math.MaxInt32}}
	cmd := &cobra.Command{
		Use:   "allow TEAM USER",
		Short: "Allow one user more GPUs or a higher priority for a limited time",
		Long: `Allow one user more GPUs or a higher priority for a limited time, for example before a deadline.
The team's quota and its other limits still apply. A new allowance replaces the user's previous one.

When the allowance expires or is removed, running jobs continue. Waiting jobs fall back to priority 0,
and wait until they fit within the team's --max-gpus-per-user.`,
		Example: `  muster team allow vision bob --max-gpus 16 --priority 10 --for 7d
  muster team allow vision bob --remove`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 || args[0] == "" || args[1] == "" {
				return parse.Usagef("specify a team and one of its users, such as: vision bob")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := f.request(cmd, args[0], args[1])
			if err != nil {
				return err
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				answer, err := cluster.SetTeam(ctx, req)
				if err != nil {
					return err
				}
				parse.Warn(cmd.ErrOrStderr(), f.unreachableWarning(answer.GetTeam()))
				return c.Printer(cmd).Message(answer, func(t *render.Buffer) {
					if f.remove {
						t.Line("Removed the allowance of %s.", render.OneLine(req.Disallow))
					} else {
						render.AllowanceTable(t, answer.GetTeam())
					}
				})
			})
		},
	}
	flags := cmd.Flags()
	flags.Var(&f.maxGPUs, "max-gpus",
		"maximum number of GPUs that the user's jobs can use in total (default: the team's --max-gpus-per-user)")
	flags.Var(&f.priority, "priority", "highest priority that the user can give to their own jobs (default: 0)")
	flags.Var(&f.lasts, "for", "time after which the allowance expires, such as 7d (required)")
	flagdef.Bool(cmd, &f.remove, "remove", false, "end the user's allowance now")
	return cmd
}

// request builds the request from the flags. The cluster checks their ranges.
func (f *allowFlags) request(cmd *cobra.Command, team, user string) (*musterv1.SetTeamRequest, error) {
	isGiven := cmd.Flags().Changed
	allow := &musterv1.SetTeamRequest_Allow{User: user, MaxGpus: f.maxGPUs.Value, ForNs: int64(f.lasts)}
	if f.priority.Value != nil {
		allow.Priority = int32(*f.priority.Value)
	}
	switch {
	case f.remove && (isGiven("max-gpus") || isGiven("priority") || isGiven("for")):
		return nil, parse.Usagef("--remove ends the whole allowance; omit --max-gpus, --priority and --for")
	case f.remove:
		return &musterv1.SetTeamRequest{Team: team, Disallow: user}, nil
	case isGiven("max-gpus") && allow.MaxGpus == nil:
		return nil, parse.Usagef("--max-gpus needs a number; omit it to keep the team's --max-gpus-per-user")
	case allow.MaxGpus == nil && allow.Priority == 0:
		return nil, parse.Usagef("specify what to allow, such as --max-gpus 16 or --priority 10")
	case allow.ForNs == 0:
		return nil, parse.Usagef("specify when the allowance expires, such as --for 7d")
	}
	return &musterv1.SetTeamRequest{Team: team, Allow: allow}, nil
}

// unreachableWarning returns a warning if another limit keeps the user below --max-gpus.
func (f *allowFlags) unreachableWarning(team *musterv1.TeamView) string {
	l, allowed := team.GetLimits(), f.maxGPUs.Value
	if l == nil || allowed == nil {
		return ""
	}
	isBelow := func(limit *uint32) bool { return limit != nil && *limit < *allowed }
	switch name := render.OneLine(team.Team); {
	case isBelow(l.MaxGpus):
		return fmt.Sprintf("team %s can use at most %s in total (max-gpus)", name, render.Plural(*l.MaxGpus, "GPU"))
	case isBelow(l.Gpus):
		return fmt.Sprintf("team %s has a quota of %s; only preemptible jobs can use more", name, render.Plural(*l.Gpus, "GPU"))
	case isBelow(l.MaxSlotsPerUser):
		return fmt.Sprintf("each user of team %s is still limited to %s (max-slots-per-user)", name, render.Plural(*l.MaxSlotsPerUser, "slot"))
	}
	return ""
}
