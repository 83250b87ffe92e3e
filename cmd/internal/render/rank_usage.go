package render

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

const usageHeader = "MEMORY PEAK CPU"

// usageColumns returns the cells for usageHeader. A rank that has ended has no current memory.
func usageColumns(proc *musterv1.ProcView) []string {
	u := cmp.Or(proc.GetUsage(), proc.GetAssignment().GetExit().GetUsage())
	if u == nil {
		return []string{"", "", ""}
	}
	currentMemory := ""
	if proc.GetUsage() != nil {
		currentMemory = MemoryText(u.MemoryBytes)
	}
	return []string{currentMemory, MemoryText(u.PeakMemoryBytes), cpuTimeText(u.CpuNs)}
}

const gpuUsageHeader = " GPU-BUSY GPU-MEMORY"

func hasGPUUsage(world *musterv1.WorldView) bool {
	return slices.ContainsFunc(world.GetProcs(), func(p *musterv1.ProcView) bool { return p.GetUsage().GetGpus() != nil })
}

// withGPUUsage appends the cells for gpuUsageHeader to each row. Row i belongs to world.Procs[i];
// any further rows are for missing ranks, and get empty cells.
func withGPUUsage(rows [][]string, world *musterv1.WorldView) [][]string {
	for i := range rows {
		u := &musterv1.GPUUsage{}
		if i < len(world.GetProcs()) {
			u = cmp.Or(world.Procs[i].GetUsage().GetGpus(), u)
		}
		rows[i] = append(rows[i], textIf(u.BusyPercent != nil, fmt.Sprint(u.GetBusyPercent(), "%")),
			textIf(u.TotalMemoryBytes > 0, MemoryText(u.MemoryBytes)+"/"+MemoryText(u.TotalMemoryBytes)))
	}
	return rows
}

func cpuTimeText(ns uint64) string {
	d := time.Duration(min(ns, 1<<62)) // The bound prevents an overflow.
	if d < time.Minute {
		return d.Round(10 * time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

// limitsText returns whether a host enforces limits, and why not.
func limitsText(h *musterv1.HostView) string {
	switch {
	case slices.Contains(h.GetSpec().GetFeatures(), "limits"):
		return "enforced"
	case h.GetNoLimits() != "":
		return "only counted: " + h.GetNoLimits()
	}
	return "only counted"
}
