package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The pause between two requests of `logs --follow` grows from firstLogsPause to logsPause. It
// starts short, since a new world often prints at once.
const firstLogsPause, logsPause = 10 * time.Millisecond, 250 * time.Millisecond

type logsFlags struct {
	request          *musterv1.LogsRequest
	stateDir, logDir string
	at               string
	follow           bool
	answered         bool // The cluster has answered a request before the first page.
	lastLines        int32
}

func NewLogs(c *base.Globals) *cobra.Command {
	req := &musterv1.LogsRequest{}
	f := &logsFlags{request: req}
	cmd := &cobra.Command{
		Use:   "logs JOB[/RANK]",
		Short: "Print the output of a job",
		Long: `Print the output of one rank, or of all ranks of a job. The hosts send the output through the
servers. If a host is no longer available, the servers still have the most recent output of its
ranks.

For a job with roles, each line is prefixed with [ROLE-REPLICA/RANK]. For an array, the prefix is
[INDEX/RANK]. --follow includes tasks and replicas that start later, and waits for a task that has
not started yet.

With --state-dir or --log-dir, the command reads the log files on this machine instead, and does not
require a cluster.

` + lookup.TargetHelp,
		Example: `  muster logs train -n 1
  muster logs train/3 -f
  muster logs train/3 --attempt 1
  muster logs train --around-failure
  muster logs train/1 --state-dir /var/lib/muster/host`,
		Args: base.ExactArgs("one job, or JOB/RANK"),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(c, cmd, args[0]) },
	}
	flagdef.Bool(cmd, &f.follow, "follow,f", false,
		"keep printing new output, including that of later attempts, until the job ends")
	flagdef.Int32(cmd, &f.lastLines, "lines,n", -1, "number of lines to print from the end of each rank's output, or -1 for all")
	flagdef.Uint32(cmd, &req.Attempt, "attempt", 0, "attempt to print, counted from 1 (default: the latest run of each rank)")
	flagdef.TextOf(parse.ReadTime)(cmd, &f.at, "at", "",
		"point in time that selects an earlier run of each rank, or an earlier failure, such as \"2026-03-01 04:12:30 UTC\" or \"10m ago\"")
	flagdef.Bool(cmd, &req.AroundFailure, "around-failure", false,
		"print only the ten seconds of output before the first failure, in chronological order with UTC timestamps")
	flagdef.Uint64(cmd, &req.Generation, "generation", 0, "generation of the job (default: the latest)")
	flagdef.Path(cmd, &f.stateDir, "state-dir", "", "state directory of a host agent on this machine")
	flagdef.Path(cmd, &f.logDir, "log-dir", "", "log directory of a host agent on this machine")
	return cmd
}

// run checks the flags, and prints the output of target from this machine or from the cluster.
func (f *logsFlags) run(c *base.Globals, cmd *cobra.Command, target string) (err error) {
	req := f.request
	req.World, req.Rank, err = lookup.ParseTarget(target)
	if err != nil {
		return err
	}
	if f.at != "" {
		at, err := time.Parse(time.RFC3339, f.at)
		if err != nil {
			return parse.Usagef("--at %q is not a valid time; use the form 2026-03-01T04:12:30Z", f.at)
		}
		req.AtUnixMs = at.UnixMilli()
	}
	if f.follow {
		stopFollowing := startFollowing(c, cmd)
		defer stopFollowing()
	}
	isLocal := f.stateDir != "" || f.logDir != ""
	needsCluster := req.Attempt != 0 || req.AroundFailure || f.at != ""
	selectsLines := f.follow || f.lastLines >= 0
	switch {
	case isLocal && needsCluster:
		return parse.Usagef("--attempt, --at and --around-failure require the cluster: omit --state-dir and --log-dir")
	case req.AroundFailure && selectsLines:
		return parse.Usagef("--around-failure selects the lines itself: omit --follow and --lines")
	case isLocal && lookup.IsNumber(req.World):
		return parse.Usagef("only the cluster can look up the number %s: give the full name", req.World)
	case isLocal:
		return f.printLocal(cmd.Context(), cmd.OutOrStdout())
	}
	if f.lastLines >= 0 {
		req.LastLines = new(uint32(f.lastLines))
	}
	return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
		// A number may stand for an earlier run of the job. earlier is then that run's generation.
		name, earlier, err := lookup.Run(ctx, cluster, req.World)
		if err != nil {
			return err
		}
		req.World = name
		req.Generation = cmp.Or(req.Generation, earlier)
		return f.printWorldOrJob(c, cmd, cluster)
	})
}

// printRemote prints page after page. With --follow, it polls until the world has ended.
func (f *logsFlags) printRemote(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster) error {
	cmd.SetOut(terminal.Guarded(cmd.OutOrStdout(), cmd.OutOrStdout())) // It drops dangerous control sequences.
	req := f.request
	text := &logsText{request: req}
	printedNotes := map[string]bool{}
	defer func() { _ = c.Printer(cmd).Text(text.endLine) }()
	for pause := firstLogsPause; ; pause = min(pause+pause/4, logsPause) {
		page, err := f.readPage(cmd.Context(), cluster, c.Timeout)
		if f.follow && followEnded(cmd.Context(), req.Cursor != nil) {
			return nil
		}
		if err != nil {
			return err
		}
		printNewNotes(cmd.ErrOrStderr(), page.GetNotes(), printedNotes)
		if !f.follow || len(page.GetChunks()) > 0 {
			if err := c.Printer(cmd).Message(page, func(t *render.Buffer) { text.write(t, page) }); err != nil {
				return err
			}
		}
		req.Cursor = page.GetCursor()
		if page.GetMore() {
			continue
		}
		if !f.follow || page.GetEnded() {
			return nil
		}
		select {
		case <-cmd.Context().Done():
		case <-time.After(pause):
		}
	}
}

// readPage requests the next page within the timeout. With --follow there is no timeout once the
// cluster has answered, so that the command lasts through outages.
func (f *logsFlags) readPage(
	ctx context.Context, cluster *client.Cluster, timeout time.Duration,
) (*musterv1.LogsResponse, error) {
	hasAnswered := f.answered || f.request.Cursor != nil
	if f.follow && hasAnswered {
		return cluster.Logs(ctx, f.request)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return cluster.Logs(ctx, f.request)
}

// printNewNotes prints the notes that are not in printedNotes, and adds them to it.
func printNewNotes(log io.Writer, notes []string, printedNotes map[string]bool) {
	for _, note := range notes {
		if !printedNotes[note] {
			printedNotes[note] = true
			fmt.Fprintln(log, "muster:", render.OneLine(note))
		}
	}
}

// logsText formats output, with a tag before each line: the rank, and with --around-failure also
// the time. Without that flag, a request for a single rank gets no tags.
type logsText struct {
	request *musterv1.LogsRequest
	part    string // the task or replica to name in the tags, if the job has several
	openTag string // the tag of a line that has no end yet
}

func (l *logsText) write(t *render.Buffer, page *musterv1.LogsResponse) {
	for _, chunk := range page.GetChunks() {
		tag := terminal.RankTag(chunk.GetRank())
		if l.part != "" {
			tag = fmt.Sprintf("[%s/%d] ", l.part, chunk.GetRank())
		}
		if l.request.AroundFailure {
			tag = render.UTCText(chunk.GetUnixMs(), "15:04:05.000 ") + tag
		} else if l.request.Rank != nil {
			t.Write(chunk.GetData())
			continue
		}
		for line := range strings.Lines(string(chunk.GetData())) {
			if l.openTag != tag {
				l.endLine(t)
				t.WriteString(tag)
			}
			// A progress bar returns to the start of its line with \r, and would overwrite the tag.
			body := strings.TrimRight(line, "\r\n")
			t.WriteString(strings.ReplaceAll(body, "\r", "\r"+tag) + line[len(body):])
			l.openTag = tag
			if strings.HasSuffix(line, "\n") {
				l.openTag = ""
			}
		}
	}
}

func (l *logsText) endLine(t *render.Buffer) {
	if l.openTag != "" {
		t.WriteByte('\n')
		l.openTag = ""
	}
}

// printLocal prints the files of this machine.
func (f *logsFlags) printLocal(ctx context.Context, out io.Writer) error {
	l := logs.Store{Dir: cmp.Or(f.logDir, filepath.Join(f.stateDir, "logs"))}
	world := f.request.World
	directory, err := l.Latest(world, f.request.Generation)
	if err != nil {
		return err
	}
	if f.follow {
		ctx = l.UntilClosed(ctx, world, directory)
	}
	if rank := f.request.Rank; rank != nil {
		if err := logs.Copy(ctx, terminal.Guarded(out, out), l.Path(world, directory, *rank), int(f.lastLines), f.follow); err != nil {
			return fmt.Errorf("%w; omit --state-dir and --log-dir if another machine ran the rank", err)
		}
		return nil
	}
	ranks, err := l.Ranks(world, directory)
	if err != nil {
		return err
	}
	c := terminal.NewConsole(out, out, uint32(len(ranks)), terminal.RankTag)
	err = copyRanks(ranks, f.follow, func(rank uint32) error {
		s := c.Stdout(rank)
		defer s.Close()
		return logs.Copy(ctx, terminal.Guarded(s, out), l.Path(world, directory, rank), int(f.lastLines), f.follow)
	})
	return errors.Join(err, c.Failure())
}

// copyRanks calls show for each rank, one after the other or, to follow them, concurrently.
func copyRanks(ranks []uint32, follow bool, show func(rank uint32) error) error {
	if !follow {
		for _, rank := range ranks {
			if err := show(rank); err != nil {
				return err
			}
		}
		return nil
	}
	errs := make(chan error, len(ranks))
	for _, rank := range ranks {
		go func() { errs <- show(rank) }()
	}
	var firstErr error
	for range ranks {
		if err := <-errs; firstErr == nil {
			firstErr = err
		}
	}
	return firstErr
}

// maxFollowedRanks is the number of ranks whose output the cluster can follow at once.
const maxFollowedRanks = 1024

// FollowWorld prints the output of a new world until it has ended.
func FollowWorld(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, name string, generation uint64, ranks uint32) error {
	logs := &logsFlags{follow: true, answered: true, request: &musterv1.LogsRequest{World: name, Generation: generation}}
	if ranks > maxFollowedRanks {
		fmt.Fprintf(cmd.ErrOrStderr(), "muster: showing only rank 0; 'muster logs %s/RANK' shows another one\n", name)
	}
	if ranks == 1 || ranks > maxFollowedRanks {
		logs.request.Rank = new(uint32(0)) // A request for one rank prints lines without tags.
	}
	return logs.printRemote(c, cmd, cluster)
}
