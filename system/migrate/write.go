package migrate

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// records passes all records to write, in the order of a file.
func (s *state) records(write func(*musterv1.Record)) {
	write(&musterv1.Record{Body: &musterv1.Record_Core{Core: s.core}})
	for _, n := range s.nodes {
		write(&musterv1.Record{Body: &musterv1.Record_Node{Node: n}})
	}
	for _, w := range s.worlds {
		write(&musterv1.Record{Body: &musterv1.Record_World{World: w.WorldRecord}})
	}
	for _, p := range s.members() {
		write(&musterv1.Record{Body: &musterv1.Record_Proc{Proc: p}})
	}
	for _, p := range s.detached {
		write(&musterv1.Record{Body: &musterv1.Record_Detached{Detached: p}})
	}
	for _, op := range s.stops {
		write(&musterv1.Record{Body: &musterv1.Record_Stop{Stop: op}})
	}
	for _, op := range s.stops {
		for _, t := range s.targets[op.Operation] {
			write(&musterv1.Record{Body: &musterv1.Record_StopTarget{StopTarget: t}})
		}
	}
	slices.SortFunc(s.ended, func(a, b *musterv1.WorldRecord) int {
		return cmp.Or(cmp.Compare(a.World, b.World), cmp.Compare(a.Generation, b.Generation))
	})
	for _, w := range s.ended {
		write(&musterv1.Record{Body: &musterv1.Record_Ended{Ended: w}})
	}
	for _, e := range s.events {
		write(&musterv1.Record{Body: &musterv1.Record_Event{Event: e}})
	}
	for _, h := range s.hosts {
		write(&musterv1.Record{Body: &musterv1.Record_Host{Host: &musterv1.HostRecord{Number: h.member.Proc.Rank, Spec: h.spec}}})
	}
	slices.SortStableFunc(s.outcomes, func(a, b *musterv1.EndedRanks) int { return cmp.Compare(a.Generation, b.Generation) })
	for _, part := range s.outcomes {
		write(&musterv1.Record{Body: &musterv1.Record_EndedRanks{EndedRanks: part}})
	}
}

// members returns the hosts, and then the procs of each world.
func (s *state) members() (all []*musterv1.ProcRecord) {
	for _, h := range s.hosts {
		all = append(all, h.member)
	}
	for _, w := range s.worlds {
		all = append(all, w.procs...)
	}
	return all
}
