package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"path/filepath"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/stacks"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// busyPause is how long no output goes to the servers after they have dropped some.
const busyPause = 10 * time.Second

// Query returns the collectives, stacks, time series or output of a run, or the files of a job,
// whichever q asks for.
func (a *Agent) Query(ctx context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	if q.GetKept().GetResults() {
		return &musterv1.HostOutput{Kept: a.uploads.Results(q.Kept)}, nil
	}
	if q.GetKept() != nil {
		return &musterv1.HostOutput{Kept: a.cleaner.Kept(ctx, q.Kept)}, nil
	}
	if q.GetParticipants() {
		return a.participants(ctx, q.GetRun())
	}
	if q.GetDump() {
		dump, err := a.dump(ctx, q.GetRun())
		return &musterv1.HostOutput{Dump: dump}, err
	}
	if q.GetSeries() != nil {
		series, err := a.output.Series(q.GetRun(), q.GetSeries())
		return &musterv1.HostOutput{Series: series}, err
	}
	return a.output.Query(q)
}

// dump describes the processes of a run.
func (a *Agent) dump(ctx context.Context, run *musterv1.OutputRun) (*musterv1.RankDump, error) {
	one := a.run(run.GetOrder())
	if one == nil {
		return nil, errors.New("the program does not run")
	}
	ctx, cancel := context.WithTimeout(ctx, stacks.Timeout)
	defer cancel()
	dump := &musterv1.RankDump{LastOutputUnixMs: a.output.LastWrite(run)}
	pids := one.kind().orderSuspects(machine.Processes(one.program)[0]) // the likeliest causes of a hang come first
	one.stackReader().Dump(ctx, pids, dump)
	return dump, nil
}

func (r *run) stackReader() stacks.Reader {
	askHook := func(ctx context.Context, pid int) string {
		if r.collectives == nil {
			return ""
		}
		return r.collectives.Stack(ctx, pid, r.redact)
	}
	return stacks.Reader{User: r.user, Exec: r.rank.Order.GetExec(), Ask: askHook}
}

// startTails sends new output in the background, unless that is in progress or no run has output.
// Run calls it every second, so an idle agent needs no timer for output.
func (a *Agent) startTails(ctx context.Context, m *client.Member) {
	if a.output.IsIdle() || a.tailing.Swap(true) {
		return
	}
	a.running.Go(func() {
		defer a.tailing.Store(false)
		if a.output.SendTails(ctx, m) != nil {
			select {
			case <-ctx.Done():
			case <-time.After(busyPause):
			}
		}
	})
}

// laterRuns counts the runs of a rank that the earlier agent has started after the given run.
func (a *Agent) laterRuns(rank *client.Rank) (n uint32) {
	for _, later := range a.orders {
		spawn := later.GetSpawn()
		isSameGeneration := spawn.GetGeneration() == rank.Order.GetGeneration()
		isSameRank := isSameGeneration && spawn.GetProc().GetRank() == rank.Order.GetProc().GetRank()
		if isSameRank && later.GetId() > rank.Number && a.adopted[later.GetId()] != nil {
			n++
		}
	}
	return n
}

// outputFilesOf returns the log file and the error file of an order, each of which may be nil. An
// agent that runs only its own program ignores the files that an order names.
func (a *Agent) outputFilesOf(order *musterv1.SpawnOrder) (log, stderr *keeper.LogFile) {
	if a.cfg.runsOwnProgram() {
		return nil, nil
	}
	log = outputFile(order, order.LogFile, order.SharesLogFile)
	stderr = outputFile(order, order.ErrorFile, order.SharesErrorFile)
	// Only the file with the standard error ends with the reason for a stop.
	if ending := cmp.Or(stderr, log); ending != nil && ending.Tag != "" { // only a file that ranks share has a Tag
		ending.Sharing = a.sharingOf(order, ending.Path)
	}
	return log, stderr
}

// outputFile describes a file of an order, except for its Sharing; nil if the path is empty.
func outputFile(order *musterv1.SpawnOrder, path string, isShared bool) *keeper.LogFile {
	if path == "" {
		return nil
	}
	file := &keeper.LogFile{Path: path}
	file.NoEnding = kindOf(order).isPlaceholder(order) // a rank that only serves rank 0 writes no reason for a stop
	if isShared {
		file.Tag = fmt.Sprintf("[%d] ", order.Proc.GetRank())
	}
	if !isShared || order.Attempt > 1 { // in a shared file, other ranks may have begun the first attempt
		file.Heading = fmt.Sprintf("attempt %d of %s begins at %s", order.Attempt, order.Proc.GetWorld(), time.Now().Format(time.RFC3339))
	}
	return file
}

// sharingOf returns where the keepers of a world agree on the last line of their common log file.
// It is nil without a state directory.
func (a *Agent) sharingOf(order *musterv1.SpawnOrder, path string) *keeper.LogFileSharing {
	if !a.cfg.isResumable() {
		return nil
	}
	key := fnv.New64a()
	_, _ = fmt.Fprintln(key, order.ClusterId, order.Generation, order.Created, path)
	const unusedBits = 2 // keepers use the key as a file offset, which must not overflow
	return &keeper.LogFileSharing{
		Dir: filepath.Join(a.cfg.State.Path(), "log-endings"),
		Key: int64(key.Sum64() >> unusedBits),
	}
}
