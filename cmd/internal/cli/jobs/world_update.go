package jobs

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// An update has up to three steps. Those for the time limit and the priority restart nothing, and
// come first. All other changes are one request that restarts the ranks. The steps are not atomic,
// so the earlier changes stay if a later one fails.

// fieldOfFlag maps flags to the fields of Exec that an update resets before it sets them. So an
// empty value, as in --cwd "", restores the default.
var fieldOfFlag = map[string]string{
	"cwd": "working_directory", "ready": "ready_join", "devices": "devices_per_proc", "master-port": "master_port", "mpi": "mpi",
}

const droppedSecrets = "the update has dropped the secret variables %s: the cluster cannot decrypt them; update again with --secret-env"

type worldUpdateFlags struct {
	program    specflags.Program
	unset      []string
	stopSignal string
	time       parse.TimeLimit
	priority   int32
}

func newWorldUpdate(c *base.Globals) *cobra.Command {
	f := &worldUpdateFlags{}
	cmd := &cobra.Command{
		Use:   "update WORLD [-- PROGRAM ARGS…]",
		Short: "Change a world's program, environment variables, time limit or priority",
		Long: `Change a world's program or environment variables. All ranks are asked to exit, and then restart on the
same hosts. The world's restart count is reset. A world that is waiting for hosts continues to wait. To
change its GPUs, CPUs or memory, submit it again.

Anything that you do not specify stays unchanged: the program, the other variables (including secret
ones), and the values of the other flags. A stored script keeps the content that it was submitted with.
If you specify a different program, it uses the file on the host instead of the stored script.

If you specify only --time, the command changes the time limit without restarting any ranks. The limit
includes the time that the world has already run. Only an administrator may raise the limit if that
would delay a waiting world that has a reservation.

Changing --priority does not restart any ranks either. For an array or a job with roles, the priority
applies to all current and future worlds. Only an administrator may raise a priority above 0, or
allow you to; see 'muster team allow'.

WORLD may also be a job name or job number. For an array or a job with roles, changes other than the
priority apply only to the worlds that currently exist, and 'muster again' does not repeat them, unless
the job has a single world. You can change the program only if the job has a single role. A change that
restarts ranks is rejected while some tasks or replicas do not have a world yet, because they would
still run with the original settings.`,
		Example: "  muster world update sweep -- sleep 2000\n  muster world update sweep --env LR=0.01\n  muster world update sweep --time 8h",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := f.request(cmd, args)
			if err != nil {
				return err
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				return f.update(ctx, c, cmd, cluster, args[0], req)
			})
		},
	}
	f.program.Register(cmd)
	cmd.Flags().VisitAll(showDefaultAsUnchanged)
	cmd.Flags().Lookup("devices").Usage = "current number of GPUs per rank; an update cannot change it (default: unchanged)"
	flagdef.Words(cmd, &f.unset, "unset-env", nil, "name of an environment variable to remove, which may be a secret variable; "+
		"may be repeated")
	flagdef.Text(cmd, &f.stopSignal, "stop-signal", "",
		"signal that asks the new program to exit, such as USR1 (default: unchanged)")
	cmd.Flags().Var(&f.time, "time",
		"limit on the total running time of all attempts, such as 8h, or none (default: unchanged)")
	flagdef.Int32(cmd, &f.priority, "priority", 0,
		"priority for queueing and preemption; higher numbers go first (default: unchanged)")
	return cmd
}

// showDefaultAsUnchanged corrects the help of a flag in fieldOfFlag, since an update without the
// flag keeps the world's value.
func showDefaultAsUnchanged(flag *pflag.Flag) {
	if fieldOfFlag[flag.Name] == "" {
		return
	}
	usage, _, _ := strings.Cut(flag.Usage, " (default")
	flag.Usage = usage + " (default: unchanged)"
	flag.DefValue = strings.TrimPrefix(flag.DefValue, "start") // hides "start", the default of --ready
}

// update changes the world or job that arg names, and prints the changes. req is nil if nothing
// restarts.
func (f *worldUpdateFlags) update(
	ctx context.Context, c *base.Globals, cmd *cobra.Command, cluster *client.Cluster,
	arg string, req *musterv1.RestartRequest,
) error {
	name, err := lookup.CurrentName(ctx, cluster, arg)
	if err != nil {
		return err
	}
	world := name
	if needsWorld := req != nil || cmd.Flags().Changed("time"); needsWorld {
		if found := lookup.Job(ctx, cluster, &musterv1.JobsRequest{Job: name}); found != nil {
			if !lookup.HasOneWorld(found.Jobs[0]) {
				return f.updateJob(ctx, c, cmd, cluster, found.Jobs[0], req)
			}
			world, err = lookup.OnlyWorld(found.Jobs[0])
			if err != nil {
				return err
			}
		}
	}
	apply := func() error {
		// These changes come first, so that a refusal restarts nothing.
		done, err := f.updateInPlace(ctx, cmd.Flags(), cluster, name, world)
		if err == nil && req != nil {
			done, err = restartUpdated(ctx, cmd, cluster, world, req, done)
		}
		if err != nil {
			return err
		}
		return c.Printer(cmd).Message(done.answer, func(t *render.Buffer) { t.WriteString(done.text) })
	}
	// OrAbsent explains a known name without a world, or retries if the world has just appeared.
	return lookup.OrAbsent(ctx, cluster, apply(), name, anyGeneration, apply)
}

// updateJob sets the priority of a job of several worlds, and applies the other changes to each
// living world. It refuses a restart while some of the job's worlds do not exist yet.
func (f *worldUpdateFlags) updateJob(
	ctx context.Context, c *base.Globals, cmd *cobra.Command, cluster *client.Cluster,
	job *musterv1.JobView, req *musterv1.RestartRequest,
) error {
	future := lookup.FutureWorlds(job)
	switch {
	case req.GetExec().GetProgram() != "" && len(job.GetRoles()) > 1:
		return fmt.Errorf("cannot give all roles the same program: %w", lookup.SeveralWorlds(job))
	case req != nil && future > 0:
		return fmt.Errorf("cannot update the whole job, since %s would still start as submitted: %w",
			render.Plural(future, "later world"), lookup.SeveralWorlds(job))
	}
	p := c.Printer(cmd)
	if cmd.Flags().Changed("priority") {
		done, err := f.setPriority(ctx, cluster, job.GetJob())
		if err != nil {
			return err
		}
		if err := p.Message(done.answer, func(t *render.Buffer) { t.WriteString(done.text) }); err != nil {
			return err
		}
	}
	if future > 0 {
		parse.Warn(cmd.ErrOrStderr(), render.Plural(future, "later world")+" will still get the original time limit")
	}
	if req != nil {
		parse.Warn(cmd.ErrOrStderr(), "only the current worlds are updated; 'muster again' runs the job as it was submitted")
	}
	return forEachWorld(c, cmd, job, lookup.LivingWorlds(job), func(ctx context.Context, world string) (err error) {
		var done updated
		if cmd.Flags().Changed("time") {
			done, err = f.setTime(ctx, cluster, world)
		}
		if err == nil && req != nil {
			done, err = restartUpdated(ctx, cmd, cluster, world, req, done)
		}
		if err != nil {
			return err
		}
		return printPart(p, world, done.answer, func(t *render.Buffer) { t.WriteString(done.text) })
	})
}

// restartUpdated restarts a world with the changes of a request, and adds that to done.
func restartUpdated(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, world string, changes *musterv1.RestartRequest, done updated,
) (updated, error) {
	req := proto.CloneOf(changes) // each call needs its own id
	req.World = world
	specflags.WarnOfUpdate(ctx, cmd, cluster, req)
	answer, err := cluster.Restart(ctx, req)
	if err != nil {
		return done, done.explain(err)
	}
	if dropped := answer.GetDroppedSecrets(); len(dropped) > 0 {
		parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf(droppedSecrets, render.OneLine(strings.Join(dropped, ", "))))
	}
	done.text += fmt.Sprintf("World %s has a new program. Restarting %s.\n", world, render.Plural(answer.GetRanks(), "rank"))
	done.answer = answer
	return done, nil
}

// updated is the changes that a command has made so far.
type updated struct {
	subject string        // begins the sentence of explain, such as "the priority is"
	text    string        // the lines to print
	answer  proto.Message // of the restart, or else of the first change
}

// explain adds to an error what has changed nevertheless.
func (u updated) explain(err error) error {
	if u.subject == "" {
		return err
	}
	return fmt.Errorf("%s changed, but the rest has failed: %w", u.subject, err)
}

// updateInPlace makes the changes that restart nothing.
func (f *worldUpdateFlags) updateInPlace(
	ctx context.Context, flags *pflag.FlagSet, cluster *client.Cluster, name, world string,
) (done updated, err error) {
	if flags.Changed("time") {
		done, err = f.setTime(ctx, cluster, world)
		if err != nil {
			return done, err
		}
	}
	if !flags.Changed("priority") {
		return done, nil
	}
	priority, err := f.setPriority(ctx, cluster, name)
	switch {
	case err != nil:
		return done, done.explain(err)
	case done.answer != nil:
		return updated{"the time limit and the priority are", done.text + priority.text, done.answer}, nil
	}
	return priority, nil
}

func (f *worldUpdateFlags) setTime(ctx context.Context, cluster *client.Cluster, world string) (updated, error) {
	answer, err := cluster.SetTimeLimit(ctx, &musterv1.SetTimeLimitRequest{World: world, TimeLimitNs: int64(f.time)})
	if err != nil {
		return updated{}, err
	}
	return updated{"the time limit is", limitText(world, int64(f.time), answer.GetTimeUsedNs()), answer}, nil
}

func (f *worldUpdateFlags) setPriority(ctx context.Context, cluster *client.Cluster, name string) (updated, error) {
	answer, err := cluster.SetPriority(ctx, &musterv1.SetPriorityRequest{Name: name, Priority: f.priority})
	if err != nil {
		return updated{}, err
	}
	noun := "World"
	if answer.GetIsJob() {
		noun = "Job"
	}
	return updated{"the priority is", fmt.Sprintf("%s %s has priority %d.\n", noun, name, f.priority), answer}, nil
}

// limitText returns a line about the new time limit of a world.
func limitText(world string, limitNs, usedNs int64) string {
	if limitNs == 0 {
		return fmt.Sprintf("World %s has no time limit.\n", world)
	}
	text := fmt.Sprintf("World %s has a time limit of %s, and has run for %s", world, render.LimitText(limitNs), render.RoughText(usedNs))
	if usedNs >= limitNs {
		return text + ", so it stops now.\n"
	}
	return text + ".\n"
}

// request returns the request that restarts the world with its changes, or nil if nothing restarts.
func (f *worldUpdateFlags) request(cmd *cobra.Command, args []string) (_ *musterv1.RestartRequest, err error) {
	req := &musterv1.RestartRequest{World: args[0], All: true, Merge: true, UnsetVariables: f.unset}
	hasRestartingFlag := false
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if !flag.Changed || flag.Name == "time" || flag.Name == "priority" {
			return
		}
		hasRestartingFlag = true
		if field := fieldOfFlag[flag.Name]; field != "" {
			req.ResetFields = append(req.ResetFields, field) // The value of the flag follows the reset.
		}
	})
	hasInPlaceFlag := cmd.Flags().Changed("time") || cmd.Flags().Changed("priority")
	hasProgram := cmd.ArgsLenAtDash() == 1
	hasOnlyName := cmd.ArgsLenAtDash() < 0 && len(args) == 1
	switch {
	case hasProgram:
		req.Exec, err = f.program.Exec(cmd, args[1:])
	case hasOnlyName && hasRestartingFlag:
		req.Exec, err = f.program.Describe(cmd, []string{""}) // an empty program keeps the present one
	case hasOnlyName && hasInPlaceFlag:
		return nil, lookup.NamesOrNumbers(cmd, args)
	default:
		return nil, parse.Usagef("give one world, and either a new program after -- or a flag such as --env")
	}
	if err != nil {
		return nil, err
	}
	if cmd.Flags().Changed("stop-signal") {
		req.Exec.StopSignal, err = specflags.ParseStopSignal(f.stopSignal)
		if err != nil {
			return nil, err
		}
	}
	for _, name := range f.unset {
		if setsVariable(req.Exec, name) {
			return nil, parse.Usagef("--unset-env %s: the command also sets that variable; use only one of the flags", name)
		}
	}
	return req, nil
}

// setsVariable reports whether a program has a variable of that name, plain or secret.
func setsVariable(exec *musterv1.Exec, name string) bool {
	return slices.ContainsFunc(exec.Variables, func(v *musterv1.Label) bool { return v.GetKey() == name }) ||
		slices.ContainsFunc(exec.Secrets, func(v *musterv1.SecretVariable) bool { return v.GetName() == name })
}
