package output

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

const (
	// maxDumped bounds the ranks in a dump.
	maxDumped = 64
	// dumpsPerHost is the number of ranks that a host describes at once. Each can take half of
	// callTimeout.
	dumpsPerHost = 8
	// maxProcesses is more than fit into a true dump of a rank.
	maxProcesses = 4096
)

// Dump describes the programs of a world, or of one rank; nil if no host runs any.
func (s *Service) Dump(ctx context.Context, w *musterv1.WorldRecord, rank *uint32) *musterv1.DumpResponse {
	from, to := rangeOf(rank)
	runs, _ := s.running(w, from, to, maxDumped+1)
	if len(runs) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var missing notes
	dumps := make([]*musterv1.RankDump, min(len(runs), maxDumped))
	each(len(dumps), func(i int) {
		m, err := s.query(ctx, &musterv1.OutputQuery{Run: runs[i], Dump: true})
		if m.GetDump() == nil {
			missing.add(runs[i].Rank, "no dump from host %s: %v", runs[i].Machine, cmp.Or(err, errMalformed))
			return
		}
		dumps[i], m.Dump.Rank, m.Dump.Machine = m.Dump, runs[i].Rank, runs[i].Machine
		if m.Dump.LastOutputUnixMs != 0 {
			m.Dump.LastOutputUnixMs += skewOf(m)
		}
	})
	r := &musterv1.DumpResponse{Ranks: slices.DeleteFunc(dumps, func(d *musterv1.RankDump) bool { return d == nil }), Notes: missing.sentences()}
	if len(runs) > maxDumped {
		r.Notes = append(r.Notes, omitted(runs[maxDumped].Rank))
	}
	return r
}

func omitted(from uint32) string {
	return fmt.Sprintf("ranks from %d on are omitted: name a rank to see it", from)
}
