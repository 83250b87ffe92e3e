package inspect

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
	"muster/transport/client"
)

// Hosts keep the output of a world, and the results in its upload, long after the cluster has
// dropped the world's record. This file asks for both.

// readForgotten calls show for each page of the output that only hosts still have. It does nothing
// if the cluster knows no such job, or is too old for the request.
func readForgotten(
	c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, req *musterv1.LogsRequest, show func(*musterv1.LogsResponse) error,
) error {
	req = proto.CloneOf(req)
	req.Forgotten, req.Cursor = true, nil
	printedNotes := map[string]bool{}
	for more := true; more; {
		ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
		page, err := cluster.Logs(ctx, req)
		cancel()
		if lookup.IsNotFound(err) || client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_UNSUPPORTED {
			return nil
		}
		if err != nil {
			return err
		}
		printNewNotes(cmd.ErrOrStderr(), page.Notes, printedNotes)
		if err := show(page); err != nil {
			return err
		}
		req.Cursor, more = page.Cursor, page.More
	}
	return nil
}

// printForgotten prints the output of a job or world that has no record. If the hosts have none, it
// returns notFound.
func (f *logsFlags) printForgotten(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, notFound error) error {
	req := f.request
	if req.Attempt != 0 || req.AroundFailure || req.AtUnixMs != 0 || req.Cursor != nil {
		return notFound
	}
	cmd.SetOut(terminal.Guarded(cmd.OutOrStdout(), cmd.OutOrStdout())) // It drops dangerous control sequences.
	text := &logsText{request: req}
	defer func() { _ = c.Printer(cmd).Text(text.endLine) }()
	result := notFound
	err := readForgotten(c, cmd, cluster, req, func(page *musterv1.LogsResponse) error {
		if len(page.Chunks) == 0 {
			return nil
		}
		result = nil
		return c.Printer(cmd).Message(page, func(t *render.Buffer) {
			for _, chunk := range page.Chunks {
				text.part = strings.TrimPrefix(strings.TrimPrefix(chunk.World, req.World), "-")
				text.write(t, &musterv1.LogsResponse{Chunks: []*musterv1.LogsResponse_Chunk{chunk}})
			}
		})
	})
	if err != nil {
		return err
	}
	return result
}

// printForgotten prints the output of the worlds that the cluster has dropped before they were
// listed.
func (l *jobLogs) printForgotten() error {
	expected := 0
	for _, role := range l.job.GetRoles() {
		expected += int(role.GetCompleted() + role.GetFailed() + role.GetRunning())
	}
	if expected <= len(l.seen) {
		return nil
	}
	req := proto.CloneOf(l.template)
	req.World, req.Generation = l.name, l.generation
	printed := map[string]bool{}
	err := readForgotten(l.c, l.cmd, l.cluster, req, func(page *musterv1.LogsResponse) error {
		for _, chunk := range page.Chunks {
			if l.seen[chunk.World] {
				continue
			}
			printed[chunk.World] = true
			// Omits Generation, Attempt, LastLines, Cursor, AroundFailure, AtUnixMs, Forgotten, Results.
			w := &worldLogs{request: &musterv1.LogsRequest{World: chunk.World, Rank: req.Rank}}
			if err := l.printPage(w, &musterv1.LogsResponse{Chunks: []*musterv1.LogsResponse_Chunk{chunk}}); err != nil {
				return err
			}
		}
		return nil
	})
	maps.Copy(l.seen, printed)
	return err
}

// resultNotes returns sentences on where hosts keep the files that a job has written into its
// upload. Generation 0 is the latest run. It returns none after an error, since the rest of an
// explanation matters more.
func resultNotes(ctx context.Context, cluster *client.Cluster, name string, generation uint64) (notes []string) {
	answer, _ := cluster.Logs(ctx, &musterv1.LogsRequest{World: name, Generation: generation, Results: true})
	for _, kept := range answer.GetResults() {
		notes = append(notes, fmt.Sprintf("the files that %s has written are on host %s, in %s", kept.World, kept.Machine, kept.Directory))
	}
	if len(notes) == bounds.MaxResults {
		notes = append(notes, "there may be more such files; 'muster explain' finds those of one task or replica")
	}
	return notes
}

// withEarlierResults adds resultNotes to an error if arg is the number of an earlier run.
func withEarlierResults(ctx context.Context, cluster *client.Cluster, arg string, err error) error {
	if name, earlier, _ := lookup.Run(ctx, cluster, arg); earlier != 0 {
		for _, note := range resultNotes(ctx, cluster, name, earlier) {
			err = fmt.Errorf("%w; %s", err, note)
		}
	}
	return err
}

func writeNotes(t *render.Buffer, notes []string) {
	for _, note := range notes {
		t.Line("note: %s", render.OneLine(note))
	}
}
