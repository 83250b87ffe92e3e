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
	// maxGPUReason bounds the reason for the cordon of a GPU, in bytes.
	maxGPUReason = 128
)

// ValidateGPUReport checks the sizes in a report.
func ValidateGPUReport(r *musterv1.GPUReport) error {
	if max(len(r.GetGpus()), len(r.GetNews())) > maxGPUs || len(r.GetBoot()) > maxGPUText ||
		slices.ContainsFunc(r.GetGpus(), isOversized) ||
		slices.ContainsFunc(r.GetNews(), func(n *musterv1.GPUNews) bool { return len(n.GetDevice()) > maxGPUText }) {
		return fmt.Errorf("too large: at most %d GPUs and news, with texts of %d bytes", maxGPUs, maxGPUText)
	}
	return nil
}

func isOversized(g *musterv1.GPU) bool {
	return max(len(g.GetDevice()), len(g.GetUuid()), len(g.GetPciAddress()), len(g.GetModel()), len(g.GetOutsider())) > maxGPUText ||
		len(g.ProtoReflect().GetUnknown()) > 0
}

// gpuTimes returns the times in the state of a GPU that are set.
func gpuTimes(g *musterv1.GPUState) []*int64 {
	times := slices.DeleteFunc([]*int64{&g.FailedNs, &g.ReturnedNs, &g.NotedNs, &g.LeftNs}, func(t *int64) bool { return *t == 0 })
	if g.Out != nil {
		times = append(times, &g.Out.AtNs)
	}
	if g.Cordon != nil {
		times = append(times, &g.Cordon.SinceNs)
	}
	return times
}

// fitsGPUs checks the GPUs in the record of a host.
func (s *State) fitsGPUs(gpus []*musterv1.GPUState) bool {
	ok := len(gpus) <= maxGPUs
	for i, g := range gpus {
		ok = ok && g.Gpu != nil && gpuIn(gpus[:i], g.Gpu.Device) == nil && !isOversized(g.Gpu) && len(g.NotedXids) <= maxNotedXids &&
			len(g.Out.GetDevice()) <= maxGPUText && fits(g, 7*maxGPUText+maxGPUReason+MaxName) &&
			!slices.ContainsFunc(gpuTimes(g), func(t *int64) bool { return !s.arePast(*t) })
	}
	return ok
}

// fitsGPUTrouble checks the strikes of a world or job, and WorldRecord.gpu_cause, which may be nil.
func (s *State) fitsGPUTrouble(strikes []*musterv1.GPUFault, c *musterv1.Cause) bool {
	return len(strikes) <= maxStrikes && fits(c, 3*MaxName) && s.arePast(c.GetAtNs()) && s.areDrawn(c.GetNumber()) &&
		!slices.ContainsFunc(strikes, func(f *musterv1.GPUFault) bool { return !fits(f, 2*maxGPUText) || !s.arePast(f.AtNs) })
}

// shiftGPUs adds ns to the times of the GPUs of a host.
func shiftGPUs(gpus []*musterv1.GPUState, ns int64) {
	for _, g := range gpus {
		for _, t := range gpuTimes(g) {
			*t = nonZero(shifted(*t, ns))
		}
	}
}

// shiftGPUTrouble adds ns to the times that fitsGPUTrouble checks.
func shiftGPUTrouble(strikes []*musterv1.GPUFault, c *musterv1.Cause, ns int64) {
	for _, f := range strikes {
		f.AtNs = nonZero(shifted(f.AtNs, ns))
	}
	shiftCause(c, ns)
}
