package output

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// source is a run that may have output.
type source struct {
	run     *musterv1.OutputRun
	tail    *musterv1.Excerpt // empty if the servers have none
	running bool
}

// rangeOf returns the ranks [from, to) that a request selects.
func rangeOf(rank *uint32) (from, to uint32) {
	if rank == nil {
		return 0, allRanks
	}
	return *rank, *rank + 1
}

// running is State.RunningOutput in as many steps as it takes.
func (s *Service) running(w *musterv1.WorldRecord, from, to uint32, limit int) (runs []*musterv1.OutputRun, next uint32) {
	for next = from; next < to && len(runs) < limit; {
		var more []*musterv1.OutputRun
		s.cfg.Read(func(st *fsm.State) { more, next = st.RunningOutput(w.Generation, next, to, limit-len(runs)) })
		runs = append(runs, more...)
	}
	return runs, next
}

// sources returns the runs of up to limit ranks in [from, to), oldest first. It has visited the
// ranks below next. Attempt 0 stands for all. It omits runs that have ended without output.
func (s *Service) sources(w *musterv1.WorldRecord, attempt, from, to uint32, limit int) (ranks [][]source, next uint32) {
	return s.sourcesIf(w, from, to, limit, func(one source) bool {
		isOfAttempt := attempt == 0 || one.run.Attempt == attempt
		return isOfAttempt && (one.running || one.tail.Size > 0)
	})
}

// sourcesIf is sources for the runs that a function selects.
func (s *Service) sourcesIf(
	w *musterv1.WorldRecord, from, to uint32, limit int, selects func(source) bool,
) (ranks [][]source, next uint32) {
	running, next := s.running(w, from, to, limit) // first: a run is in the store before it ends
	tails, next := s.store.list(keyOf(w), from, next, limit)
	var all []source
	for _, tail := range tails {
		all = append(all, source{run: tail.Run, tail: tail})
	}
	for _, run := range running {
		if i, found := slices.BinarySearchFunc(tails, run, func(e *musterv1.Excerpt, r *musterv1.OutputRun) int { return compareRuns(e.Run, r) }); found {
			known := proto.CloneOf(all[i].run)
			// The agent may have logged in again, or have a new name.
			known.Owner, known.Machine = run.Owner, run.Machine
			all[i].run, all[i].running = known, true
		} else if run.Rank < next {
			all = append(all, source{run: run, tail: &musterv1.Excerpt{}, running: true})
		}
	}
	slices.SortFunc(all, func(a, b source) int { return compareRuns(a.run, b.run) })
	for _, one := range all {
		switch n := len(ranks); {
		case !selects(one):
		case n > 0 && ranks[n-1][0].run.Rank == one.run.Rank:
			ranks[n-1] = append(ranks[n-1], one)
		case n == limit:
			return ranks, one.run.Rank
		default:
			ranks = append(ranks, []source{one})
		}
	}
	return ranks, next
}
