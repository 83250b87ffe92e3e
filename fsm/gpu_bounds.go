package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

const (
	// maxGPUs bounds the GPUs that the record of a host describes, and the news in a report.
	maxGPUs = 128
	// maxGPUText bounds each text of an agent about a GPU, in bytes.
	maxGPUText = 64
)

// ValidateGPUReport checks the sizes in a report.
func ValidateGPUReport(r *musterv1.GPUReport) error {
	if max(len(r.GetGpus()), len(r.GetNews())) > maxGPUs || len(r.GetBoot()) > maxGPUText || slices.ContainsFunc(r.GetGpus(), isOversized) ||
		slices.ContainsFunc(r.GetNews(), func(n *musterv1.GPUNews) bool { return len(n.GetDevice()) > maxGPUText }) {
		return fmt.Errorf("too large: at most %d GPUs and news, with texts of %d bytes", maxGPUs, maxGPUText)
	}
	return nil
}

func isOversized(g *musterv1.GPU) bool {
	return max(len(g.GetDevice()), len(g.GetUuid()), len(g.GetPciAddress()), len(g.GetModel()), len(g.GetOutsider())) > maxGPUText ||
		len(g.ProtoReflect().GetUnknown()) > 0
}
