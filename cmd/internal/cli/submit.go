package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// submitDirVariable names the directory in which a job was submitted.
const submitDirVariable = "MUSTER_SUBMIT_DIR"

type submitFlags struct {
	worldCreateFlags
	name, upload string
	export       []string
	wait, dryRun bool

	file, array     string
	after, afterAny []string
}

func newSubmitFlags() *submitFlags {
	return &submitFlags{worldCreateFlags: worldCreateFlags{eviction: parse.Timeout{AllowNever: true}}}
}

func newSubmit(c *cli) *cobra.Command {
	f := newSubmitFlags()
	cmd := &cobra.Command{
		Use:   "submit [--procs N] [--upload DIR] [--wait] (-f FILE | -- PROGRAM ARGS…)",
		Short: "Run a program on the pool, in your directory and with your environment",
		Long: `Create a world for a program, and print its name. Unlike with 'muster world create', the program starts
in your directory and gets your environment, as with sbatch. Variables that describe your machine or
your login stay behind, and so do those of Muster. The others are stored encrypted.

If the hosts do not have your directory, --upload sends a frozen copy, and the program starts there.

With --file, --array, --after or --after-any, create a job: a set of worlds with one name and one fate.
The keys of a job file are the names of these flags, and flags override the keys at its top.
'muster job' shows and changes jobs.

With --wait, print the output of the ranks instead, and exit as 'muster run' does: with 0, the code of
the first rank that failed, 93 if a machine was lost, or 124 at the time limit. Ctrl-C, or the end of a
--timeout that you have given, leaves the job running.`,
		Example: `  muster submit --procs 16 --gpus 1 --time 12h --restart all -- python3 train.py
  muster submit --wait --upload . -- python3 eval.py
  muster submit --name baseline --export PATH,LR=0.1 -- ./train.sh
  muster submit --array 0-9999%64 --after prepare --dry-run -- python3 trial.py`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if slices.ContainsFunc([]string{"file", "array", "after", "after-any"}, cmd.Flags().Changed) {
				return f.runJob(c, cmd, args)
			}
			req, err := f.request(cmd, args)
			if err != nil {
				return err
			}
			if f.dryRun {
				return f.printWorld(c, cmd, req)
			}
			return c.connect(func(cluster *client.Cluster) error { return f.submit(c, cmd, cluster, req) })
		},
	}
	f.register(cmd)
	return cmd
}

func (f *submitFlags) register(cmd *cobra.Command) {
	f.worldCreateFlags.register(cmd)
	flagdef.Text(cmd, &f.name, "name", "",
		"name of the world or job (default: that of the program, its script or the job file, with a number)")
	flagdef.Path(cmd, &f.upload, "upload", "",
		"directory of which the program gets a frozen copy, without the files of .gitignore and .musterignore")
	flagdef.Exports(cmd, &f.export, "export", nil,
		"variables that the program gets: ALL, NONE, or a list of NAME and NAME=value, also after ALL (default ALL)")
	flagdef.Bool(cmd, &f.wait, "wait", false, "print the output of the ranks until the world has ended, and exit with its code")
	flagdef.Path(cmd, &f.file, "file,f", "", "job file in YAML or JSON, or - for standard input")
	flagdef.List(cmd, &f.array, "array,a", "", "indexes of tasks that each run the program, such as 1,3,5-9:2, or 0-9999%64 for 64 at once")
	flagdef.Names(cmd, &f.after, "after", nil, "job or world that must complete first; may be repeated")
	flagdef.Names(cmd, &f.afterAny, "after-any", nil, "job or world that must end first, with any outcome; may be repeated")
	flagdef.Bool(cmd, &f.dryRun, "dry-run", false, "check and print what would be submitted, without a cluster")
	cmd.Flags().Lookup("cwd").Usage = "working directory of the program (default: yours, that of the job file, or the copy of --upload)"
	cmd.Flags().Lookup("procs").Usage = "total number of procs; unlike in 'muster run', not per machine"
	describeDefault(cmd, "procs", "1")
	_ = cmd.Flags().MarkHidden("open") // it excludes a program, and says so
}

// request checks the flags and arguments. The result lacks the upload.
func (f *submitFlags) request(cmd *cobra.Command, command []string) (*musterv1.UpsertWorldRequest, error) {
	given := cmd.Flags().Changed
	switch {
	case cmd.ArgsLenAtDash() != 0 || len(command) == 0:
		return nil, parse.Usagef("give the program after --, such as: muster submit --procs 2 -- python3 train.py; --name names the world")
	case given("upload") && f.upload == "":
		return nil, parse.Usagef("--upload is empty: give a directory, such as .")
	case f.replace && !given("name"):
		return nil, parse.Usagef("--replace needs --name: without it, each world gets a new name")
	case given("name"):
		if err := checkWorlds(cmd, []string{f.name}); err != nil {
			return nil, err
		}
	}
	if !given("procs") && !given("shape") && !given("open") {
		_ = cmd.Flags().Set("procs", "1") // a valid value
	}
	here, err := os.Getwd()
	if err != nil {
		return nil, fmt.Errorf("cannot find your working directory: %w; change to one that exists", err)
	}
	if !utf8.ValidString(here) {
		return nil, fmt.Errorf("the name of your working directory %q is not UTF-8: rename it, or change to another one", here)
	}
	if f.upload == "" && !filepath.IsAbs(f.program.cwd) {
		f.program.cwd = filepath.Join(here, f.program.cwd)
	}
	req, err := f.worldCreateFlags.request(cmd, cmp.Or(f.name, parse.NameOfCommand(command, fsm.MaxPrefixRunes)), command)
	if err != nil {
		return nil, err
	}
	req.Numbered = f.name == ""
	exec := req.Spec.Exec
	if !slices.ContainsFunc(exec.Variables, func(v *musterv1.Label) bool { return v.Key == submitDirVariable }) {
		exec.Variables = append(exec.Variables, &musterv1.Label{Key: submitDirVariable, Value: here})
	}
	req.Spec.Environment, err = exportedEnvironment(f.export, exec)
	return req, err
}

// exportedEnvironment returns the environment that --export selects; nil if it is empty.
func exportedEnvironment(export []string, exec *musterv1.Exec) (*musterv1.Environment, error) {
	variables, err := parse.Export(export, os.Environ())
	if err != nil {
		return nil, err
	}
	// These are overridden, and must not return when an update removes them.
	for _, v := range exec.GetVariables() {
		delete(variables, v.GetKey())
	}
	for _, v := range exec.GetSecrets() {
		delete(variables, v.GetName())
	}
	environment, err := client.NewEnvironment(variables)
	if err != nil {
		return nil, parse.Usagef("%v; unset such variables, or name the others with --export", err)
	}
	return environment, nil
}

func (f *submitFlags) submit(c *cli, cmd *cobra.Command, cluster *client.Cluster, req *musterv1.UpsertWorldRequest) (err error) {
	if req.Spec.Environment, err = f.sendableEnvironment(c, cmd, cluster, req.Spec.Environment); err != nil {
		return err
	}
	created, err := f.create(c, cmd, cluster, req)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_WORLD_ENDED {
		return fmt.Errorf("%w (--replace)", err)
	}
	if err != nil {
		return err
	}
	created.World = cmp.Or(created.World, f.name)
	return submission[*musterv1.WorldView]{
		noun: "world", name: created.World, created: created, uploads: []string{f.upload}, wait: cluster.WaitWorld, outcome: worldOutcome,
		follow: func() error {
			return followWorld(c, cmd, cluster, created.World, created.Generation, fsm.MaxSize(req.Spec))
		},
	}.report(c, cmd, f.wait)
}

// sendableEnvironment returns nil for an open cluster, where variables would travel without TLS.
func (f *submitFlags) sendableEnvironment(
	c *cli, cmd *cobra.Command, cluster *client.Cluster, environment *musterv1.Environment,
) (*musterv1.Environment, error) {
	if environment == nil || !c.access.Insecure && os.Getenv("MUSTER_INSECURE") == "" {
		return environment, nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.timeout)
	defer cancel()
	status, err := cluster.Status(ctx, &musterv1.StatusRequest{Local: true})
	isSecured := func(n *musterv1.NodeStatus) bool { return n.GetSecurity().GetSecured() }
	switch {
	case err != nil || slices.ContainsFunc(status.GetNodes(), isSecured):
		return environment, err
	case len(f.export) > 0:
		return nil, fmt.Errorf("--export: %s", fsm.OpenHasNoEnvironment)
	}
	parse.Warn(cmd.ErrOrStderr(), "your environment stays behind: "+fsm.OpenHasNoEnvironment)
	return nil, nil
}

// create uploads the directory, and creates the world.
func (f *submitFlags) create(
	c *cli, cmd *cobra.Command, cluster *client.Cluster, req *musterv1.UpsertWorldRequest,
) (_ *musterv1.UpsertWorldResponse, err error) {
	if f.upload != "" {
		if req.Spec.Upload, err = uploadDirectory(cmd.Context(), cmd, cluster, f.upload); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.timeout)
	defer cancel()
	warnOfNewWorld(ctx, cmd, cluster, req.Spec)
	return cluster.UpsertWorld(ctx, req)
}
