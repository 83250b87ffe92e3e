package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The state has the usage of a run only after its end. Until then the leader's memory has it.

// MaxProcesses bounds Resources.MaxProcesses. It is the most that Linux has.
const MaxProcesses = 1 << 22

// usageNumbers are the peak of a run in KiB, and its processor time in milliseconds.
type usageNumbers [2]int64

func usageNumbersOf(exit *musterv1.Exit) usageNumbers {
	u := exit.GetUsage()
	return usageNumbers{int64(u.GetPeakMemoryBytes() >> 10), int64(u.GetCpuNs() / 1e6)}
}

// message returns nil if both numbers are 0.
func (n usageNumbers) message() *musterv1.RankUsage {
	if n == (usageNumbers{}) {
		return nil
	}
	return &musterv1.RankUsage{PeakMemoryBytes: uint64(n[0]) << 10, CpuNs: uint64(n[1]) * 1e6}
}

// keptUsage returns what the state stores of the usage in an exit.
func (s *State) keptUsage(reported *musterv1.Exit) *musterv1.RankUsage {
	if !s.follows(exitsKeepUsage) {
		return nil
	}
	return usageNumbersOf(reported).message()
}

// PlacedUsage returns the parts of a host's report that concern worlds with a place on that host.
func (s *State) PlacedUsage(host id.Member, usage *musterv1.HostUsage) []*musterv1.HostUsage_World {
	h := s.hostAt(host.Rank)
	if h == nil {
		return nil
	}
	placed := map[string]bool{}
	for _, p := range h.places {
		placed[p.World] = true
	}
	return slices.DeleteFunc(slices.Clone(usage.GetWorlds()), func(w *musterv1.HostUsage_World) bool { return !placed[w.World] })
}
