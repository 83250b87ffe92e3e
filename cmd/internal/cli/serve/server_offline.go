package serve

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/cli/admin"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/node"
	"muster/cmd/internal/parse"
	"muster/raftnode/storage"
)

func newMigrateLog(c *base.Globals) *cobra.Command {
	var dir, to string
	cmd := &cobra.Command{
		Use:   "migrate-log",
		Short: "Migrate a stopped server's log to a different log store",
		Long: `Migrate a stopped server's log to a different log store. Afterwards, start the server with
--log-store set to the new store.

Nodes in the same cluster can use different stores, so you can migrate them one at a time. If the
command is interrupted, run it again.`,
		Example: `  muster server migrate-log --data-dir /var/lib/muster/n3 --to wal`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return parse.Usagef("--data-dir is missing: give the data directory of the stopped server")
			}
			if to != string(storage.Bolt) && to != string(storage.WAL) {
				return parse.Usagef("--to %q: give %s or %s", to, storage.Bolt, storage.WAL)
			}
			entries, err := storage.MigrateLog(cmd.Context(), dir, storage.LogKind(to))
			if err != nil {
				return err
			}
			if entries == 0 {
				return c.Printer(cmd).Line("The log in %s uses %s already; nothing was copied.", dir, to)
			}
			return c.Printer(cmd).Line("Moved %d log entries in %s to %s. Next: start the server with --log-store %s.", entries, dir, to, to)
		},
	}
	flagdef.Directory(cmd, &dir, "data-dir", "", "data directory of the stopped server")
	flagdef.Choice(cmd, &to, "to", "", "new log store: boltdb or wal")
	return cmd
}

func newAcceptLoss(c *base.Globals) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "accept-loss",
		Short: "Allow a stopped server to vote even though it may have lost its last write",
		Long: `Allow a stopped server to vote even though it may have lost its last write.

After a torn or corrupted write, a server does not vote until it has heard from a leader or from all
servers that may have a vote. Use this command only if 'muster status' suggests it and the missing
server will not come back. The cluster may then lose the last changes that this server acknowledged.`,
		Example: `  muster server accept-loss --data-dir /var/lib/muster/n3`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return parse.Usagef("--data-dir is missing: give the data directory of the stopped server")
			}
			if err := checkOwner(dir); err != nil {
				return err
			}
			doubt, err := storage.AcceptLoss(dir)
			if err != nil {
				return err
			}
			if doubt == nil {
				return c.Printer(cmd).Line("The server in %s is not in doubt about its last write; nothing was changed.", dir)
			}
			if doubt.Holder != "" {
				return c.Printer(cmd).Line("The server in %s will vote based on its current log, and on that of %[2]s, which has answered. "+
					"Next: start it. If %[2]s is gone too, repeat this command.", dir, doubt.Holder)
			}
			return c.Printer(cmd).Line("The server in %s will vote based on its current log. Next: start it.", dir)
		},
	}
	flagdef.Directory(cmd, &dir, "data-dir", "", "data directory of the stopped server")
	return cmd
}

// checkOwner returns an error if the server's user could not read files that this process writes.
func checkOwner(dir string) error {
	var info unix.Stat_t
	err := unix.Stat(filepath.Join(dir, "node.json"), &info)
	if err == nil && int(info.Uid) != os.Getuid() {
		return fmt.Errorf("%s belongs to user %d, who would be unable to read the new files; run this as that user", dir, info.Uid)
	}
	return nil
}

// warnOfLoss says so if a recovery has read a log that may have lost its end.
func warnOfLoss(cmd *cobra.Command, r storage.Recovery) {
	if r.Warning != "" {
		parse.Warn(cmd.ErrOrStderr(), "this server may have lost its last changes to damaged files, "+
			"so use another surviving server if you can: "+r.Warning)
	}
}

func newRecover(c *base.Globals) *cobra.Command {
	var dir, file string
	uncommitted := false
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover a cluster from one stopped server",
		Long: `Recover a cluster that has permanently lost a majority of its servers. Stop one surviving server,
and run this command on it. The server becomes a single-node cluster with everything in its log, and
keeps a copy of its old data. Then start the server, and add more servers with --join. Programs keep
running during the recovery.

With --save, the command writes a state file and does not change the data directory. The file
contains all changes that are known to be committed. --include-uncommitted adds the remaining log
entries, which may belong to acknowledged requests or to failed ones.

With --save, the command also prints the term and index of the last log entry. If several servers
survived, choose the one with the highest term, and if the terms are equal, the one with the highest
index.`,
		Example: `  muster server recover --data-dir /var/lib/muster/n3
  muster server recover --data-dir /var/lib/muster/n3 --save recovered.state`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return parse.Usagef("--data-dir is missing: give the data directory of the stopped server")
			}
			if file == "" && cmd.Flags().Changed("save") {
				return parse.Usagef("--save is empty: give the file to write, or -")
			}
			if file == "" && cmd.Flags().Changed("include-uncommitted") {
				parse.Warn(cmd.ErrOrStderr(), "--include-uncommitted has no effect without --save: the cluster keeps everything in its log")
			}
			tuning, stopTuning := context.WithCancel(cmd.Context())
			defer stopTuning()
			go daemon.TuneGarbage(tuning, daemon.RecoveryGarbage)
			if file == "" {
				return recoverCluster(c, cmd, dir)
			}
			return recoverState(c, cmd, dir, file, uncommitted)
		},
	}
	flagdef.Directory(cmd, &dir, "data-dir", "", "data directory of the stopped server")
	flagdef.Path(cmd, &file, "save", "", "state file to write instead of changing the data directory, or - for stdout")
	flagdef.Bool(cmd, &uncommitted, "include-uncommitted", false, "with --save, include log entries that are not known to be committed")
	return cmd
}

// recoverState saves the state in the data directory of a stopped server to a state file.
func recoverState(c *base.Globals, cmd *cobra.Command, dir, file string, uncommitted bool) error {
	state, r, err := node.Recover(dir, uncommitted)
	if err != nil {
		return fmt.Errorf("recover the state: %w", err)
	}
	warnOfLoss(cmd, r)
	frozen, err := state.Freeze()
	if err != nil {
		return fmt.Errorf("recover the state: %w", err)
	}
	if err := admin.SaveState(cmd.Context(), c, cmd, file, frozen.WriteTo); err != nil {
		return err
	}
	hints := cmd.ErrOrStderr()
	fmt.Fprintf(hints, "This is the state at number %d, after log entry %d of %d.\n", state.Number(), r.Applied, r.Last)
	fmt.Fprintf(hints, "The log ends in term %d, with entry %d.\n", r.LastTerm, r.Last)
	if r.Last > r.Committed {
		effect := "omitted; --include-uncommitted includes them"
		if uncommitted {
			effect = "included"
		}
		fmt.Fprintf(hints, "Log entries after %d (%d in all) are not known to be committed. They are %s.\n",
			r.Committed, r.Last-r.Committed, effect)
	}
	fmt.Fprintf(hints, "Next: keep %s, start a new cluster with empty data directories and --await-restore, "+
		"then run 'muster state restore %s'.\n", dir, file)
	return nil
}
