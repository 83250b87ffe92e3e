package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewTeam(c *base.Globals) *cobra.Command {
	return base.Group("team", "Manage team limits", newTeamSet(c), newTeamAllow(c), newTeamList(c), newTeamDelete(c))
}

// oneTeam accepts a single name of a team. The cluster checks its form.
func oneTeam(cmd *cobra.Command, args []string) error {
	if len(args) == 1 && args[0] == "" {
		return parse.Usagef("specify a team name; jobs without a team have no limits")
	}
	return base.ExactArgs("one team")(cmd, args)
}

type teamFlags struct {
	gpus, maxGPUs, slots, maxSlots, weight parse.Amount
	userGPUs, userSlots                    parse.Amount
	defaultTime, maxTime, stopIdleAfter    parse.TimeLimit
	cpusPerGPU                             parse.CPUs
	memoryPerGPU, memoryPerCPU             parse.Memory
	shareOutput                            bool
}

func newTeamSet(c *base.Globals) *cobra.Command {
	count := parse.Amount{Most: math.MaxUint32}
	f := &teamFlags{gpus: count, maxGPUs: count, slots: count, maxSlots: count, weight: parse.Amount{Least: 1, Most: fsm.MaxWeight}}
	f.userGPUs, f.userSlots = count, count
	cmd := &cobra.Command{
		Use:   "set TEAM",
		Short: "Change a team's limits",
		Long: `Change a team's limits. Limits that you do not specify stay unchanged. To remove a limit, set it to
none. A job belongs to the team of the identity that created it; see 'muster access add'.

--gpus is the team's quota, which is the number of GPUs that all its jobs can use together.
Preemptible jobs can borrow idle GPUs beyond the quota, up to --max-gpus. They are preempted when
another team needs those GPUs for its own quota. --max-gpus-per-user limits the total for each
user's jobs, whether or not they are preemptible. The limits for slots work the same way. Lowering a
limit does not stop running jobs.

The CPU and memory defaults apply to new jobs that do not request these resources. They are enforced
as if the job had requested them. A rank that does not request CPUs counts as one CPU.

--stop-idle-after stops a job when all its GPUs have been at 0% utilization for the specified time.
It also applies to jobs that are already running. Each task of an array is checked separately. A GPU
whose utilization is unknown never counts as idle.

If any team has limits, the queue favors the teams and users with the lowest recent usage.`,
		Example: `  muster team set vision --gpus 64 --max-gpus 128 --weight 2 --default-time 12h --max-time 7d
  muster team set vision --default-cpus-per-gpu 8 --default-memory-per-gpu 60G --default-memory-per-cpu 4G
  muster team set vision --max-gpus none`,
		Args: oneTeam,
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := f.request(cmd, args[0])
			if err != nil {
				return err
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				before, err := cluster.Teams(ctx, &musterv1.TeamsRequest{})
				if err != nil && base.ExitCode(err) != base.ExitFailed { // SetTeam explains a refusal better
					return err
				}
				answer, err := cluster.SetTeam(ctx, req)
				if err != nil {
					return err
				}
				if before != nil && isNewTeam(ctx, cluster, before, req.Team) {
					fmt.Fprintf(cmd.ErrOrStderr(),
						"muster: note: team %s is new, and has no members; if the name is wrong, run 'muster team delete %[1]s'\n", req.Team)
				}
				team := answer.GetTeam()
				parse.Warn(cmd.ErrOrStderr(),
					excessWarning(team, team.GetGpus(), "GPU", f.gpus, f.maxGPUs),
					excessWarning(team, team.GetSlots(), "slot", f.slots, f.maxSlots))
				return c.Printer(cmd).Message(answer, func(t *render.Buffer) { render.TeamTable(t, team) })
			})
		},
	}
	flags := cmd.Flags()
	flags.Var(&f.gpus, "gpus", "number of GPUs that the team's jobs can use in total without borrowing (default: unchanged)")
	flags.Var(&f.maxGPUs, "max-gpus",
		"maximum number of GPUs that the team's jobs can use in total, including borrowed GPUs (default: unchanged)")
	flags.Var(&f.slots, "slots", "number of slots that the team's jobs can use in total without borrowing (default: unchanged)")
	flags.Var(&f.maxSlots, "max-slots",
		"maximum number of slots that the team's jobs can use in total, including borrowed slots (default: unchanged)")
	flags.Var(&f.userGPUs, "max-gpus-per-user", "maximum number of GPUs that one user's jobs can use in total (default: unchanged)")
	flags.Var(&f.userSlots, "max-slots-per-user", "maximum number of slots that one user's jobs can use in total (default: unchanged)")
	flags.Var(&f.weight, "weight", "weight of the team in fair-share scheduling (default: unchanged, initially 1)")
	flags.Var(&f.defaultTime, "default-time", "time limit for new jobs that do not specify --time (default: unchanged, initially --max-time)")
	flags.Var(&f.maxTime, "max-time", "maximum time limit that a job can request (default: unchanged)")
	flags.Var(&f.stopIdleAfter, "stop-idle-after",
		"time after which a job is stopped if all its GPUs are idle (default: unchanged, initially none)")
	flags.Var(parse.OrNone{Value: &f.cpusPerGPU}, "default-cpus-per-gpu",
		"CPUs per GPU for new jobs that do not request CPUs (default: unchanged, initially none)")
	flags.Var(parse.OrNone{Value: &f.memoryPerGPU}, "default-memory-per-gpu",
		"memory per GPU for new jobs that do not request memory (default: unchanged, initially none)")
	flags.Var(parse.OrNone{Value: &f.memoryPerCPU}, "default-memory-per-cpu",
		"memory per CPU for new jobs that do not request memory, unless --default-memory-per-gpu applies (default: unchanged, initially none)")
	flagdef.Bool(cmd, &f.shareOutput, "share-output", false,
		"let the team's members read each other's output, stacks, command lines and variables, except those of private jobs")
	return cmd
}

// request builds the request from the flags. The cluster resets the limits in ResetFields and then
// applies Limits, so a flag with the value "none" removes its limit.
func (f *teamFlags) request(cmd *cobra.Command, team string) (*musterv1.SetTeamRequest, error) {
	req := &musterv1.SetTeamRequest{Team: team, Limits: &musterv1.TeamLimits{
		Gpus: f.gpus.Value, MaxGpus: f.maxGPUs.Value, MaxGpusPerUser: f.userGPUs.Value,
		Slots: f.slots.Value, MaxSlots: f.maxSlots.Value, MaxSlotsPerUser: f.userSlots.Value,
		DefaultTimeNs: int64(f.defaultTime), MaxTimeNs: int64(f.maxTime),
		StopIdleAfterNs: int64(f.stopIdleAfter),

		DefaultMilliCpusPerGpu:   uint32(f.cpusPerGPU),
		DefaultMemoryBytesPerGpu: uint64(f.memoryPerGPU),
		DefaultMemoryBytesPerCpu: uint64(f.memoryPerCPU),

		ShareOutput: f.shareOutput,
	}}
	if f.weight.Value != nil {
		req.Limits.Weight = *f.weight.Value
	}
	// For example, the flag max-time sets the field max_time_ns.
	fieldOf := strings.NewReplacer("-time", "_time_ns", "-after", "_after_ns", "-cpus", "_milli_cpus", "-memory", "_memory_bytes", "-", "_").Replace
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if flag.Changed && flag.Name != "help" {
			req.ResetFields = append(req.ResetFields, fieldOf(flag.Name))
		}
	})
	if len(req.ResetFields) == 0 {
		return nil, parse.Usagef("give a limit to change, such as --gpus 64; 'muster team list' shows the present ones")
	}
	return req, nil
}

// isNewTeam reports whether a team is not among those known, and no identity belongs to it.
func isNewTeam(ctx context.Context, cluster *client.Cluster, known *musterv1.TeamsResponse, team string) bool {
	if slices.ContainsFunc(known.Teams, func(t *musterv1.TeamView) bool { return t.Team == team }) {
		return false
	}
	list, err := cluster.Identities(ctx, &musterv1.ListRequest{})
	isMember := func(i *musterv1.Identity) bool { return i.GetRecord().GetGrant().GetTeam() == team }
	return err == nil && !slices.ContainsFunc(list.Identities, isMember)
}

// excessWarning returns a warning if a team holds more than one of its new limits.
func excessWarning(team *musterv1.TeamView, held uint32, noun string, limits ...parse.Amount) string {
	for _, limit := range limits {
		if limit.Value != nil && held > *limit.Value {
			return fmt.Sprintf("team %s holds %s, more than its new limit of %d; its running jobs are not stopped",
				render.OneLine(team.GetTeam()), render.Plural(held, noun), *limit.Value)
		}
	}
	return ""
}

func newTeamList(c *base.Globals) *cobra.Command {
	req := &musterv1.TeamsRequest{}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List each team's limits and the resources it is using",
		Long: `List each team's limits and the resources it is using. The row without a team name covers the jobs
that do not belong to a team. A second table lists the allowances of individual users, if any exist.`,
		Example: "  muster team list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Teams, req, render.Teams)
		},
	}
	flagdef.Bool(cmd, &req.Stale, "stale", false, base.StaleUsage)
	return cmd
}

func newTeamDelete(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "delete TEAM",
		Short: "Delete all of a team's limits",
		Long: `Delete all of a team's limits, its weight and its users' allowances. The team's identities, jobs
and usage records are kept.`,
		Example: "  muster team delete vision",
		Args:    oneTeam,
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &musterv1.SetTeamRequest{Team: args[0], Remove: true}
			return base.Request(c, cmd, (*client.Cluster).SetTeam, req, func(t *render.Buffer, _ *musterv1.SetTeamResponse) {
				t.Line("Team %s has no limits.", render.OneLine(args[0]))
			})
		},
	}
}
