package admin

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	"muster/transport/client"
)

func NewState(c *base.Globals) *cobra.Command {
	return base.Group("state", "Back up, inspect and restore the cluster state",
		newStateSave(c), newStateInspect(c), newStateVerify(c), newStateDiff(c), newStateRestore(c))
}

func newStateSave(c *base.Globals) *cobra.Command {
	stale := false
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save the cluster state to a file, or to stdout if FILE is -",
		Long: `Save the cluster state to a file, or to stdout if FILE is -. An existing file is replaced only after
the new file is complete.

If a majority of the servers is lost, use --stale to save the state of a single running server, and
select that server with --servers. If the server has stopped or restarted since the majority was
lost, use 'muster server recover' instead.`,
		Example: "  muster state save muster.state",
		Args:    flagdef.Arguments(parse.ReadPath, base.ExactArgs("one file, or -")),
		RunE: func(cmd *cobra.Command, args []string) error {
			return transfer(c, cmd, func(ctx context.Context, progress progressFunc, cluster *client.Cluster) error {
				var saved client.SavedState
				save := func(w io.Writer) (_ int64, err error) {
					if terminal.IsTerminal(cmd.ErrOrStderr()) {
						bar := newSaveBar(ctx, cmd.ErrOrStderr(), cluster)
						defer bar.erase()
						w = io.MultiWriter(w, bar)
					}
					saved, err = cluster.SaveState(ctx, progressWriter{w, progress}, stale)
					return saved.Bytes, err
				}
				if err := SaveState(ctx, c, cmd, args[0], save); err != nil {
					return err
				}
				if age := render.StalenessText(saved.Staleness); age != "" {
					fmt.Fprintf(cmd.ErrOrStderr(), "This is the state at number %d, %s. Newer changes may be missing.\n", saved.Number, age)
				}
				return nil
			})
		},
	}
	flagdef.Bool(cmd, &stale, "stale", false, "save one server's state without contacting the leader; that state may be out of date")
	return cmd
}

func newStateRestore(c *base.Globals) *cobra.Command {
	var adopt, plan, yes bool
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore the cluster state from a file, or from stdin if FILE is -",
		Long: `Replace the cluster state with the contents of a state file. If FILE is -, read from stdin.

Processes that are recorded in the file and are still running keep running. Worlds that are not in
the file are removed. Their programs receive the stop signal, and are killed when the world's
--grace period is over.

A restore does not run a job again. A job that this cluster has seen end stays ended. A job that may
have run after the backup is held until you run 'muster release --restored'.

The command shows what would change and asks for confirmation. In scripts and pipes, pass --yes. It
warns you if the file was saved with a different secret. It also warns you if the file records a
manager process, because the cluster stops all jobs if that process is gone.

A file from release v0.1.0 is converted automatically. Worlds in such a file that have running
programs are ended.`,
		Example: `  muster state restore muster.state
  muster state restore muster.state --plan
  muster state restore muster.state --yes`,
		Args: flagdef.Arguments(parse.ReadPath, base.ExactArgs("one file, or -")),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withStateFile(c, cmd, args[0], func(in io.Reader) error {
				if plan {
					return planRestore(c, cmd, in, adopt, c.Printer(cmd))
				}
				if !yes {
					if err := confirmRestore(c, cmd, in, adopt); err != nil {
						return err
					}
				}
				return restoreState(c, cmd, in, adopt)
			})
		},
	}
	flagdef.Bool(cmd, &plan, "plan", false, "show what would change, without restoring")
	flagdef.Bool(cmd, &yes, "yes", false, "restore without showing the plan or asking for confirmation")
	flagdef.Bool(cmd, &adopt, "adopt", false,
		"accept a state file from another cluster, even if worlds have already been created in this cluster")
	return cmd
}

func restoreState(c *base.Globals, cmd *cobra.Command, in io.Reader, adopt bool) error {
	return transfer(c, cmd, func(ctx context.Context, progress progressFunc, cluster *client.Cluster) error {
		scanner := newNeedsScanner()
		defer scanner.Close()
		answer, err := cluster.RestoreState(ctx, &progressReader{Reader: in, progress: progress, tee: scanner}, adopt)
		if err != nil {
			return err
		}
		progress(0)
		scanner.warn(ctx, cmd.ErrOrStderr(), cluster)
		return c.Printer(cmd).Message(answer, func(t *render.Buffer) {
			t.Line("Restored %s with %s.", render.Plural(answer.GetWorlds(), "world"), render.Plural(answer.GetProcs(), "proc"))
			if n := answer.GetEnded(); n > 0 {
				t.Line("Jobs that have ended since the backup, and stay ended: %d.", n)
			}
			if n := answer.GetUnconfirmed(); n > 0 {
				t.Line("Jobs that continue if their hosts still run them, and are otherwise held or fail: %d.", n)
			}
			if n := answer.GetHeld(); n > 0 {
				t.Line("Jobs that are held, since they may have run after the backup: %d.", n)
			}
			if answer.GetHeld()+answer.GetUnconfirmed() > 0 {
				t.Line("Review the held jobs with 'muster jobs --all', then run 'muster release --restored'.")
			}
			if names := strings.Join(answer.GetIdentityNames(), ", "); names != "" {
				t.Line("Identities that are valid again: %d (%s). Revoke those that were revoked after the file was saved.",
					answer.GetIdentities(), render.OneLine(names))
			}
			if names := strings.Join(answer.GetMissingUploadWorlds(), ", "); names != "" {
				t.Line("Worlds that lack their uploads: %d (%s). New hosts cannot run them until the same directories are submitted again.",
					answer.GetMissingUploads(), render.OneLine(names))
			}
		})
	})
}
