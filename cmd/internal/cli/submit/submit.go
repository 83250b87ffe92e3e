package submit

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/inspect"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func New(c *base.Globals) *cobra.Command {
	f := &specflags.Submit{}
	cmd := &cobra.Command{
		Use:   "submit [flags] (SCRIPT ARGS… | -f FILE | -- PROGRAM ARGS…)",
		Short: "Run a program on the pool, with your working directory and environment",
		Long: `Submit a job to the queue, and print its name. As with sbatch, the program starts in your current
directory and inherits your environment variables, which are stored encrypted. Variables that describe
your machine or login session are left out, as are Muster's own variables. The program also inherits
your umask and soft resource limits, unless you specify '--export NONE'.

To submit a script, pass its path without '--'. The script does not have to be executable, and all
arguments after it are passed to it. Ranks start the script as it is now, even if you edit it later.
Use 'muster sbatch' to run a Slurm script.

If your directory is not available on the hosts, use --upload to send a snapshot of it. The program
then starts in the uploaded copy.

With --image, the program runs in a container that also has your current and home directories. The
image tag is resolved at submission, using your Docker credentials, so the job always runs the same
image.

The keys in a job file have the same names as these flags. Flags override the file's top-level keys.
Use 'muster jobs' to list your jobs, and 'muster cancel' to stop them.

With --wait, the command prints the output of the ranks instead of the job name. As with 'muster run',
the exit code is then 0 on success, the exit code of the first rank that failed, 93 if a machine was
lost, or 124 if the job reached its time limit. If you press Ctrl-C, or a --timeout that you specified
expires, the job keeps running.`,
		Example: `  muster submit --procs 16 --gpus 1 --time 12h --restart all -- python3 train.py
  muster submit --wait --upload . -- python3 eval.py
  muster submit --name baseline --export PATH,LR=0.1 -- ./train.sh
  muster submit --array 0-9999%64 --after prepare --dry-run -- python3 trial.py`,
		RunE: func(cmd *cobra.Command, args []string) error { return runSubmit(c, f, cmd, args) },
	}
	f.Register(cmd)
	cmd.Flags().SetInterspersed(false) // the flags after a script are its own
	cmd.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		printHelp(cmd, slices.Contains(c.Args, "-h") && !slices.Contains(c.Args, "--help"))
	})
	return cmd
}

// runSubmit submits a job if a flag requires one, and otherwise a single world.
func runSubmit(c *base.Globals, f *specflags.Submit, cmd *cobra.Command, args []string) (err error) {
	beginsWithScript := len(args) > 0 && cmd.ArgsLenAtDash() != 0
	if beginsWithScript {
		args, err = f.TakeScript(cmd, args)
		if err != nil {
			return err
		}
	}
	if IsJob(cmd) {
		return runJob(c, f, cmd, args)
	}
	req, err := f.Request(cmd, args)
	if err != nil {
		return err
	}
	// A server's refusal would name a field of the spec. For these flags, Check names the flag.
	if slices.ContainsFunc([]string{"log-file", "error-file", "hosts", "avoid-hosts", "mount"}, cmd.Flags().Changed) {
		if err := f.Check(req); err != nil {
			return err
		}
	}
	if f.DryRun {
		return Request{World: req, Flags: f}.dryRun(c, cmd)
	}
	return c.Connect(func(cluster *client.Cluster) error { return submitWorld(c, f, cmd, cluster, req) })
}

// IsJob reports whether the flags of submit ask for more than a single world.
func IsJob(cmd *cobra.Command) bool {
	jobFlags := []string{"file", "array", "after", "after-any", "after-failure", "after-start", "after-namesakes"}
	return slices.ContainsFunc(jobFlags, cmd.Flags().Changed)
}

func submitWorld(
	c *base.Globals, f *specflags.Submit, cmd *cobra.Command, cluster *client.Cluster, req *musterv1.UpsertWorldRequest,
) (err error) {
	req.Spec.Environment, err = sendableEnvironment(c, f, cmd, cluster, req.Spec.Environment)
	if err != nil {
		return err
	}
	specs := []*musterv1.WorldSpec{req.Spec}
	req.Spec.Environment, err = withPinnedScripts(c, cmd, cluster, req.Spec.Environment, specs, []specflags.Pin{f.Pinned})
	if err != nil {
		return err
	}
	answer, err := Request{World: req, Flags: f}.Finish(cmd.Context(), c, cmd, cluster, Create)
	if err != nil {
		return err
	}
	created := answer.World
	created.World = cmp.Or(created.World, f.Name)
	return submission[*musterv1.WorldView]{
		name: created.World, created: created, uploads: []string{f.Upload}, wait: cluster.WaitWorld, outcome: worldOutcome,
		cluster: cluster,
		follow: func() error {
			return inspect.FollowWorld(c, cmd, cluster, created.World, created.Generation, fsm.MaxSize(req.Spec))
		},
	}.report(c, cmd, f.Wait)
}

// sendableEnvironment returns the environment unless the cluster is open, where it would travel
// without TLS. Then it warns and returns nil, or fails if the user gave --export or --store-script.
func sendableEnvironment(
	c *base.Globals, f *specflags.Submit, cmd *cobra.Command, cluster *client.Cluster, environment *musterv1.Environment,
) (*musterv1.Environment, error) {
	if environment == nil {
		return nil, nil
	}
	isOpen, err := c.IsOpen(cmd.Context(), cluster)
	switch {
	case err != nil || !isOpen:
		return environment, err
	case len(environment.Script) > 0:
		return nil, fmt.Errorf("--store-script: %s", fsm.OpenHasNoScript)
	case len(f.Export) > 0:
		return nil, fmt.Errorf("--export: %s", fsm.OpenHasNoEnvironment)
	}
	parse.Warn(cmd.ErrOrStderr(), "your environment is not passed to the job: "+fsm.OpenHasNoEnvironment)
	return nil, nil
}

// withPinnedScripts pins the scripts of some specs, and returns their environment with the content.
// It changes nothing if the cluster cannot keep a script.
func withPinnedScripts(
	c *base.Globals, cmd *cobra.Command, cluster *client.Cluster,
	environment *musterv1.Environment, specs []*musterv1.WorldSpec, pins []specflags.Pin,
) (*musterv1.Environment, error) {
	const consequence = "an edit of the script changes the job until it has started: "
	if !slices.ContainsFunc(pins, specflags.Pin.IsSet) {
		return environment, nil
	}
	if isOpen, err := c.IsOpen(cmd.Context(), cluster); err != nil || isOpen {
		return environment, err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	if canPin, err := cluster.Understands(ctx, &musterv1.Exec{PinnedScript: &musterv1.PinnedScript{}}); !canPin {
		return environment, err
	}
	if len(environment.GetScript()) > 0 {
		parse.Warn(cmd.ErrOrStderr(), consequence+"another role has store-script; remove that key")
		return environment, nil
	}
	pinned, err := specflags.PinScripts(environment, specs, pins)
	if err != nil {
		parse.Warn(cmd.ErrOrStderr(), consequence+err.Error())
		return environment, nil
	}
	return pinned, nil
}

// createWorld uploads the directory, and creates the world. ctx does not apply to the upload.
func createWorld(
	ctx context.Context, c *base.Globals, f *specflags.Submit, cmd *cobra.Command, cluster *client.Cluster,
	req *musterv1.UpsertWorldRequest,
) (_ *musterv1.UpsertWorldResponse, err error) {
	if f.Upload != "" {
		req.Spec.Upload, err = uploadDirectory(cmd.Context(), cmd, cluster, f.Upload, req.Spec.Exec)
		if err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	specflags.WarnOfNewWorld(ctx, cmd, cluster, req.Spec)
	return sendWorld(ctx, cmd, cluster, req)
}

// printWorld prints the world of a dry run, without its secrets.
func printWorld(c *base.Globals, f *specflags.Submit, cmd *cobra.Command, req *musterv1.UpsertWorldRequest) error {
	render.HideSecrets(req.Spec)
	return c.Printer(cmd).Message(req, func(t *render.Buffer) { render.WorldPlan(t, req, f.Upload) })
}
