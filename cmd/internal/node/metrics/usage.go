package metrics

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Usage is the combined resource usage of some running ranks.
type Usage struct {
	MemoryBytes, CPUSeconds, LargestPeakBytes float64
	// sampledRanks counts the ranks whose use of GPUs is known, and busyPercents sums up that use.
	sampledRanks, busyPercents float64
}

// Plus returns u plus the usage that one host has reported for its ranks of the given worlds.
func (u Usage) Plus(worlds ...*musterv1.HostUsage_World) Usage {
	for _, w := range worlds {
		for i := range w.Orders { // The slices of w are parallel, with one element for each run.
			u.MemoryBytes += float64(w.MemoryBytes[i])
			u.CPUSeconds += float64(w.CpuNs[i]) / 1e9
			u.LargestPeakBytes = max(u.LargestPeakBytes, float64(w.PeakMemoryBytes[i]))
		}
		for _, g := range w.Gpus {
			u.sampledRanks += oneIf(g.BusyPercent != nil)
			u.busyPercents += float64(g.GetBusyPercent())
		}
	}
	return u
}

var ofUsage = []metric{
	perUsage("muster_world_memory_bytes", "Memory that the running ranks of a world use, without the page cache.",
		func(u Usage) float64 { return u.MemoryBytes }),
	perUsage("muster_world_rank_peak_memory_bytes", "The most memory that one running rank of a world has used.",
		func(u Usage) float64 { return u.LargestPeakBytes }),
	perUsage("muster_world_cpu_seconds", "Processor time of the running ranks of a world. It falls when one of them ends.",
		func(u Usage) float64 { return u.CPUSeconds }),
	perHost("muster_host_rank_memory_bytes", "Memory that the ranks of a host use, without the page cache.",
		func(h Host) int { return int(h.Usage.MemoryBytes) }),
	perHost("muster_host_limits_enforced", "1 if a host confines its ranks in cgroups, 0 if it only counts.",
		func(h Host) int { return int(oneIf(slices.Contains(h.Spec.GetFeatures(), "limits"))) }),
}

func perUsage(name, help string, get func(Usage) float64) metric {
	return metric{name, gauge, []string{"world"}, help, func(s *Sample, out emit) {
		for world, u := range s.Usage {
			out(get(u), world)
		}
	}}
}
