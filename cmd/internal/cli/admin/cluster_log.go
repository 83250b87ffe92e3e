package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/raftlog"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// logPoll is how long --follow waits at the end of the log before it asks again.
const logPoll = 200 * time.Millisecond

// clusterLog is one run of `muster cluster log`.
type clusterLog struct {
	c   *base.Globals
	cmd *cobra.Command

	all, follow bool
	from        uint64
	dir         string
}

func newClusterLog(c *base.Globals) *cobra.Command {
	l := &clusterLog{c: c}
	l.cmd = &cobra.Command{
		Use:   "log",
		Short: "List the entries of the Raft log",
		Long: fmt.Sprintf(`List the latest %d committed entries of the Raft log, without ticks and heartbeats. Only
administrators may read the log.

Each row is one command, and commands that were committed together have the same index. The log
records requests and not their outcomes, so a listed command may have been refused. Some commands
identify a job only by its generation, or a host only by its number. The output never includes
command lines, environment variables, tokens or URLs. It does show names, including a job name that
was derived from the job's command.

With --follow, the command runs until you press Ctrl-C, or until --timeout expires if you specify
it. It continues when the leader changes. With -o json, it prints each entry on one line.

With --data-dir, the command reads the files of a stopped server, and does not change them. A server
does not record which of its last entries were committed, so these entries are marked.`, raftlog.LatestEntries),
		Example: `  muster cluster log
  muster cluster log | grep -e INDEX -e upsert-world
  muster cluster log --all --from 1200 --follow
  muster cluster log --data-dir /var/lib/muster/n3 -o json`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return l.run() },
	}
	flagdef.Bool(l.cmd, &l.all, "all", false, "include ticks, heartbeats and progress reports")
	flagdef.Uint64(l.cmd, &l.from, "from", 0, "index from which to list all entries (default: only the latest entries)")
	flagdef.Bool(l.cmd, &l.follow, "follow,f", false, "keep printing new entries as they are committed")
	flagdef.Path(l.cmd, &l.dir, "data-dir", "", "data directory of a stopped server to read instead of the cluster")
	return l.cmd
}

func (l *clusterLog) run() error {
	if l.cmd.Flags().Changed("from") {
		l.from = max(l.from, 1) // 0 would select the latest entries
	}
	switch {
	case l.dir == "" && l.cmd.Flags().Changed("data-dir"):
		return parse.Usagef("--data-dir is empty: give the data directory of a stopped server")
	case l.dir != "" && l.follow:
		return parse.Usagef("--follow cannot be used with --data-dir: the log of a stopped server does not grow")
	case l.dir != "":
		list, warning, err := raftlog.ListStopped(l.cmd.Context(), l.dir, l.from, l.all)
		if warning != "" {
			l.c.Warn("the log may have lost its end: " + warning)
		}
		return cmp.Or(l.print(list), err)
	}
	return l.c.Wait(l.cmd, func(ctx, _ context.Context, cluster *client.Cluster) error {
		read := func(ctx context.Context, q *musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error) {
			ctx, cancel := context.WithTimeout(ctx, l.c.Timeout)
			defer cancel()
			return cluster.RaftLog(ctx, q)
		}
		list, err := raftlog.List(ctx, read, l.from, l.all)
		if err := cmp.Or(l.print(list), err); err != nil || !l.follow {
			return err
		}
		return l.followFrom(ctx, cluster, list)
	})
}

// print prints a listing, which is nil if nothing could be read.
func (l *clusterLog) print(list *musterv1.RaftLogResponse) error {
	if list == nil {
		return nil
	}
	if l.from > list.LastIndex+1 {
		l.c.Warn(fmt.Sprintf("the log ends at index %d, before --from %d", list.LastIndex, l.from))
	}
	printer := l.c.Printer(l.cmd)
	if printer.JSON && l.follow {
		l.warnOfGap(cmp.Or(l.from, list.FirstIndex), list)
		return l.printEntries(list.Entries)
	}
	return printer.Message(list, func(t *render.Buffer) { render.RaftLog(t, list) })
}

// followFrom prints the entries after a page. It asks for them by index, and committed entries are
// the same on all servers, so a new leader continues exactly where the old one stopped.
func (l *clusterLog) followFrom(ctx context.Context, cluster *client.Cluster, page *musterv1.RaftLogResponse) error {
	ctx, cancel := base.WhileRead(ctx, l.cmd.OutOrStdout())
	defer cancel()
	for {
		if page.NextIndex > page.LastIndex {
			select {
			case <-ctx.Done():
			case <-time.After(logPoll):
			}
		}
		next, err := cluster.RaftLog(ctx, &musterv1.RaftLogRequest{From: page.NextIndex, All: l.all})
		switch {
		case ctx.Err() != nil: // the user has ended it
			return nil
		case err != nil:
			return err
		case next.LastIndex < page.LastIndex:
			return fmt.Errorf("cannot follow the log: it went back from index %d to %d, so the cluster was replaced; run the command again",
				page.LastIndex, next.LastIndex)
		}
		l.warnOfGap(page.NextIndex, next)
		if err := l.printEntries(next.Entries); err != nil {
			return err
		}
		page = next
	}
}

// warnOfGap warns if a page that was asked for from an index could not begin there.
func (l *clusterLog) warnOfGap(from uint64, page *musterv1.RaftLogResponse) {
	if from < page.FirstIndex {
		l.c.Warn(fmt.Sprintf("entries %d to %d are missing: compaction has replaced them with a snapshot", from, page.FirstIndex-1))
	}
}

// printEntries prints rows without a header, or one line of JSON for each entry.
func (l *clusterLog) printEntries(entries []*musterv1.RaftLogEntry) (err error) {
	printer := l.c.Printer(l.cmd)
	for _, entry := range entries {
		if printer.JSON {
			err = json.NewEncoder(printer.Out).Encode(render.API{Message: entry})
		} else {
			err = printer.Text(func(t *render.Buffer) { render.RaftLogEntry(t, entry) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}
