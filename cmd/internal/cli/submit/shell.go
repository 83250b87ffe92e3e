package submit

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
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/terminal"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	defaultShellTime = 8 * time.Hour
	// featureExec is declared by the agents that accept `muster exec`, which a shell needs.
	featureExec = "exec"
)

func NewShell(c *base.Globals) *cobra.Command {
	f := &specflags.Submit{}
	cmd := &cobra.Command{
		Use:   "shell [flags]",
		Short: "Open a shell on the pool, with your working directory and environment",
		Long: `Submit a placeholder job to reserve resources, and open a shell in the environment of its rank 0. The
shell is your $SHELL if the host has it. If you specify --timeout, it limits the wait for the job to
start.

The job ends when you exit the shell, when you press Ctrl-C while waiting, or about a minute after this
command loses its connection. You are warned five minutes before the time limit. If a drain of the host
is scheduled, you are notified immediately, and again five minutes before the drain.

The exit code is the shell's exit code, 124 if the job reaches its time limit, or 93 if the job ends for
another reason, such as a preemption or a restore. The job is never requeued.`,
		Example: `  muster shell --gpus 1 --time 2h
  muster shell --cpus 8 --memory 32G --dry-run 2>&1 | grep 'per rank'`,
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := shellRequest(f, cmd, args)
			switch {
			case err != nil:
				return err
			case f.DryRun:
				return Request{World: req, Flags: f}.dryRun(c, cmd)
			case !terminal.IsTerminal(cmd.InOrStdin()):
				return base.WithCode(base.ExitUsage, errors.New(
					"cannot open a shell: stdin is not a terminal; use 'ssh -t', or use 'muster submit --wait -- PROGRAM' in a script"))
			}
			base.WarnUnused(cmd, "output", c.Output == "json", "the command prints only text")
			return c.Connect(func(cluster *client.Cluster) error {
				return (&shell{c: c, cmd: cmd, cluster: cluster}).run(f, req)
			})
		},
	}
	f.Register(cmd)
	for _, flag := range specflags.NotForShell.Flags(cmd.Flags()) {
		flag.Hidden = true
	}
	cmd.Flag("name").Usage = "job name, in which %j is replaced by the job number (default: shell-%j)"
	cmd.Flag("cwd").Usage = "working directory of the shell (default: your current directory, or the uploaded copy with --upload)"
	cmd.Flag("image").Usage = "container image to run the shell in: a registry reference, or a path such as ./train.sif"
	cmd.Flag("time").Usage = "time limit, such as 4h or 1-12:00:00 (default: your team's default, or else 8h)"
	cmd.Flag("preemptible").Usage = "allow the job to exceed its team's quota; the job may then be preempted"
	return cmd
}

// shellRequest checks the flags, and returns a request that still lacks its real program.
func shellRequest(f *specflags.Submit, cmd *cobra.Command, args []string) (*musterv1.UpsertWorldRequest, error) {
	flags := cmd.Flags()
	refused := specflags.NotForShell.FirstGiven(flags)
	switch {
	case len(args) > 0:
		return nil, parse.Usagef("shell takes no arguments: run a program with 'muster submit --wait', or enter a job with 'muster exec JOB -t'")
	case refused != nil:
		return nil, parse.Usagef("--%s does not apply to a shell: omit it, or use 'muster submit'", refused.Name)
	case strings.Contains(cmd.Flag("procs").Value.String(), ":"):
		return nil, parse.Usagef("--procs: a shell cannot change its size; give one number")
	}
	// The label keeps the job from running again, when no caller would come.
	if err := flags.Parse([]string{"--needs", featureExec, "--label", fsm.AttendedLabel + "=shell", "--"}); err != nil {
		return nil, err
	}
	return f.Request(cmd, []string{"shell"}) // this stand-in program gives the job its default name
}

// create submits the world. A signal does not interrupt the request, since only its answer has the
// name by which the world can be stopped.
func (s *shell) create(f *specflags.Submit, req *musterv1.UpsertWorldRequest) (err error) {
	ctx, cancel := context.WithTimeout(s.cmd.Context(), s.c.Timeout)
	defer cancel()
	if err := s.checkHosts(ctx); err != nil {
		return err
	}
	if !s.cmd.Flags().Changed("time") {
		req.Spec.TimeLimitNs, err = s.defaultTime(ctx)
		if err != nil {
			return err
		}
	}
	req.Spec.Environment, err = sendableEnvironment(s.c, f, s.cmd, s.cluster, req.Spec.Environment)
	if err != nil {
		return err
	}
	req.Spec.Lease = &musterv1.CallerLease{Id: s.lease.ID()}
	askForLinks(req.Spec.Exec)
	setPlaceholder(req.Spec) // the ranks only hold the resources, and the shell runs beside rank 0
	answer, err := Request{World: req, Flags: f}.Finish(context.WithoutCancel(ctx), s.c, s.cmd, s.cluster, Create)
	if err != nil {
		return err
	}
	created := answer.World
	s.name = cmp.Or(created.World, f.Name)
	s.generation = created.Generation
	if !created.Changed {
		return fmt.Errorf("cannot open a shell: job %s exists; enter it with 'muster exec %[1]s -t', or choose another --name", s.name)
	}
	return nil
}

// checkHosts fails if all hosts refuse exec. An empty pool passes, since suitable hosts may join.
func (s *shell) checkHosts(ctx context.Context) error {
	accepts := func(h *musterv1.HostView) bool { return slices.Contains(h.GetSpec().GetFeatures(), featureExec) }
	var refusal error
	q := &musterv1.HostsRequest{PageSize: 50}
	for {
		page, err := s.cluster.Hosts(ctx, q)
		if err != nil || slices.ContainsFunc(page.Hosts, accepts) {
			return err
		}
		if len(page.Hosts) > 0 {
			refusal = errors.New("cannot open a shell: all hosts refuse exec, for example because of --no-exec; " +
				"use 'muster submit', or ask an operator")
		}
		q.PageToken = page.NextPageToken
		if q.PageToken == "" {
			return refusal
		}
	}
}

// defaultTime returns the time limit in nanoseconds for a shell without --time. It returns 0 if the
// caller's team has a limit, which the cluster then applies.
func (s *shell) defaultTime(ctx context.Context) (int64, error) {
	me, err := s.cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if err != nil {
		return 0, err
	}
	teams, err := s.cluster.Teams(ctx, &musterv1.TeamsRequest{})
	for _, team := range teams.GetTeams() {
		hasLimit := team.Limits.GetDefaultTimeNs() != 0 || team.Limits.GetMaxTimeNs() != 0
		if team.Team == me.GetGrant().GetTeam() && hasLimit {
			return 0, nil
		}
	}
	return int64(defaultShellTime), err
}
