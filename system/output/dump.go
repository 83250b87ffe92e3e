package output

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

const (
	// maxDumped bounds the ranks that a dump has one by one, and maxGrouped those in its groups.
	maxDumped, maxGrouped = 64, 4096
	// dumpsPerHost is the number of ranks that a host describes at once. Each can take half of
	// callTimeout.
	dumpsPerHost = 8
	// maxProcesses is more than fit into a true dump of a rank.
	maxProcesses = 4096
)

// Dump describes the programs of a world, or of one rank; nil if no host runs any.
func (s *Service) Dump(ctx context.Context, w *musterv1.WorldRecord, rank *uint32) *musterv1.DumpResponse {
	from, to := rangeOf(rank)
	runs, _ := s.running(w, from, to, maxGrouped+1)
	if len(runs) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var missing notes
	var groups stackGroups
	dumps := make([]*musterv1.RankDump, min(len(runs), maxDumped))
	eachByHost(runs[:min(len(runs), maxGrouped)], dumpsPerHost, func(run *musterv1.OutputRun) {
		dump := s.dumpRun(ctx, run, &missing)
		if dump == nil {
			return
		}
		groups.add(dump)
		if i := slices.Index(runs[:len(dumps)], run); i >= 0 {
			dumps[i] = dump
		}
	})
	r := &musterv1.DumpResponse{
		Ranks:  slices.DeleteFunc(dumps, func(d *musterv1.RankDump) bool { return d == nil }),
		Groups: groups.sorted(),
		Notes:  missing.first(),
	}
	if len(runs) > maxDumped {
		const note = "ranks from %d on appear only in the groups of identical stacks: specify a rank to see its full dump"
		r.Notes = append(r.Notes, fmt.Sprintf(note, runs[maxDumped].Rank))
	}
	if len(r.Groups) > maxExamples {
		r.Notes = append(r.Notes, fmt.Sprintf("stacks are shown for only %d groups: specify a rank to see its stack", maxExamples))
	}
	if len(runs) > maxGrouped {
		r.Notes = append(r.Notes, omitted(runs[maxGrouped].Rank))
	}
	return r
}

// dumpRun returns the dump of a run, or adds a note and returns nil.
func (s *Service) dumpRun(ctx context.Context, run *musterv1.OutputRun, missing *notes) *musterv1.RankDump {
	if ctx.Err() != nil {
		missing.add(run.Rank, "the dump timed out before it reached this rank; specify a rank to see its dump")
		return nil
	}
	m, err := s.query(ctx, &musterv1.OutputQuery{Run: run, Dump: true})
	if m.GetDump() == nil {
		missing.add(run.Rank, "no dump from host %s: %v", run.Machine, cmp.Or(err, errMalformed))
		return nil
	}
	m.Dump.Rank, m.Dump.Machine = run.Rank, run.Machine
	if m.Dump.LastOutputUnixMs != 0 {
		m.Dump.LastOutputUnixMs += skewOf(m)
	}
	return m.Dump
}

func omitted(from uint32) string {
	return fmt.Sprintf("ranks from %d on are omitted: specify a rank to see it", from)
}
