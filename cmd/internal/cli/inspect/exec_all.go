package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// maxExecFailures bounds the kinds of failures that `exec --all` lists.
const maxExecFailures = 10

// printAllRanks prints the output of the commands beside all ranks, and returns their failures.
func printAllRanks(ctx context.Context, running *client.Exec, out, errs io.Writer) error {
	type streams struct {
		stdout, stderr         *terminal.Stream
		guardedOut, guardedErr io.Writer // the same streams, without dangerous control sequences
	}
	console := terminal.NewConsole(out, errs, math.MaxUint32, terminal.RankTag) // The number of ranks is unknown.
	open := map[uint32]streams{}
	outcomes := execOutcomes{failed: map[uint32]*musterv1.ExecExit{}}
	closeStreams := func(rank uint32) {
		open[rank].stdout.Close()
		open[rank].stderr.Close()
		delete(open, rank)
	}
	for {
		rank, frame, err := running.Next(ctx)
		if err != nil {
			for _, rank := range slices.Sorted(maps.Keys(open)) {
				closeStreams(rank)
			}
			if !errors.Is(err, io.EOF) {
				return lostExecError(ctx, err)
			}
			return errors.Join(outcomes.err(), console.Failure())
		}
		s, known := open[rank]
		if !known {
			s = streams{stdout: console.Stdout(rank), stderr: console.Stderr(rank)}
			s.guardedOut = terminal.Guarded(s.stdout, out)
			s.guardedErr = terminal.Guarded(s.stderr, errs)
			open[rank] = s
		}
		switch { // console.Failure reports write errors at the end.
		case frame.GetExit() != nil:
			closeStreams(rank)
			outcomes.add(rank, frame.GetExit())
		case frame.GetStderr() != nil:
			_, _ = s.guardedErr.Write(frame.GetStderr())
		default:
			_, _ = s.guardedOut.Write(frame.GetStdout())
		}
	}
}

// execOutcomes collects how the commands beside all ranks have ended.
type execOutcomes struct {
	ranks  uint32
	failed map[uint32]*musterv1.ExecExit
}

func (o *execOutcomes) add(rank uint32, exit *musterv1.ExecExit) {
	o.ranks++
	if execCode(exit) != base.ExitDone {
		o.failed[rank] = exit
	}
}

// err returns an error with one line for each reason of failure, or nil if all commands succeeded.
// Its exit code is that of the lowest rank that failed.
func (o *execOutcomes) err() error {
	if o.ranks == 0 {
		return errors.New("exec: no rank is running")
	}
	if len(o.failed) == 0 {
		return nil
	}
	failed := slices.Sorted(maps.Keys(o.failed))
	ranksByReason := map[string][]uint32{}
	var reasons []string
	for _, rank := range failed {
		reason := render.OneLine(o.failed[rank].GetFailure())
		if o.failed[rank].GetFailure() == "" {
			reason = fmt.Sprintf("exit code %d", execCode(o.failed[rank]))
		}
		if ranksByReason[reason] == nil {
			reasons = append(reasons, reason)
		}
		ranksByReason[reason] = append(ranksByReason[reason], rank)
	}
	lines := []string{fmt.Sprintf("exec: the command failed on %d of %s", len(failed), render.Plural(o.ranks, "rank"))}
	for _, reason := range reasons[:min(len(reasons), maxExecFailures)] {
		subject := "rank"
		if len(ranksByReason[reason]) > 1 {
			subject = "ranks"
		}
		lines = append(lines, fmt.Sprintf("%s %s: %s", subject, id.FormatRuns(id.AppendRuns(nil, ranksByReason[reason])), reason))
	}
	if more := len(reasons) - maxExecFailures; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return base.WithCode(execCode(o.failed[failed[0]]), errors.New(strings.Join(lines, "\n  ")))
}
