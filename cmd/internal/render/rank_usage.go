package render

import (
	"cmp"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

const usageHeader = "MEMORY PEAK CPU"

// usageColumns returns what a rank uses, or has used in all.
func usageColumns(proc *musterv1.ProcView) []string {
	u := cmp.Or(proc.GetUsage(), proc.GetAssignment().GetExit().GetUsage())
	if u == nil {
		return []string{"", "", ""}
	}
	present := ""
	if proc.GetUsage() != nil {
		present = MemoryText(u.MemoryBytes)
	}
	return []string{present, MemoryText(u.PeakMemoryBytes), cpuTimeText(u.CpuNs)}
}

func cpuTimeText(ns uint64) string {
	d := time.Duration(min(ns, 1<<62))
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
