package metrics

import (
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// ofGPUs are the metrics of GPUs and drains. A GPU is "out" if it is out of service. The columns
// are name, kind, labels, help and the function that reads the values.
var ofGPUs = []metric{
	{"muster_state_gpus_out", gauge, nil, "GPUs that no rank gets.", value(func(s *Sample) int { return s.GPUsOut })},
	{"muster_host_gpu_out", gauge, []string{"gpu", "host", "reason"}, "Always 1. A GPU that no rank gets.", gpusOut},
	{"muster_host_gpu_faults_total", counter, []string{"host"}, "Faults that have taken a GPU of a host out.", gpuFaults},
	{"muster_host_drain_in_seconds", gauge, []string{"host"}, "Time until the planned drain of a host begins.", plannedDrains},
	{"muster_world_gpu_busy_ratio", gauge, []string{"world"}, "Mean use of the GPUs of a world; absent if unknown.", busyRatios},
	{"muster_idle_gpus", gauge, nil, "GPUs of the jobs and tasks that have used none for 30 minutes.", idleGPUs},
}

func gpusOut(s *Sample, out emit) {
	for _, h := range s.Troubled {
		for _, g := range h.Gpus {
			if g.WhyOut != "" {
				out(1, g.Gpu.GetDevice(), h.Name, reasonOut(g, h.Gpus))
			}
		}
	}
}

func reasonOut(g *musterv1.GPUState, hostGPUs []*musterv1.GPUState) string {
	hasDriverFault := g.Gpu.GetDriver() != musterv1.GPU_DRIVER_UNSPECIFIED
	switch {
	case g.Out != nil:
		return "fault"
	case g.Cordon != nil:
		return "cordon"
	case hasDriverFault, slices.ContainsFunc(hostGPUs, (*musterv1.GPUState).GetClosesHost):
		return "fault" // A fault of the whole host fires the same alert as a fault of this GPU.
	}
	return "outsider" // A process from outside Muster holds the GPU.
}

func gpuFaults(s *Sample, out emit) {
	for _, h := range s.Hosts {
		faults := 0.0
		for _, g := range h.Gpus {
			faults += float64(g.Faults)
		}
		if len(h.Gpus) > 0 {
			out(faults, h.Name)
		}
	}
}

func plannedDrains(s *Sample, out emit) {
	for _, h := range s.Troubled {
		if h.DrainInNs > 0 {
			out(time.Duration(h.DrainInNs).Seconds(), h.Name)
		}
	}
}

func busyRatios(s *Sample, out emit) {
	for world, u := range s.Usage {
		if u.sampledRanks > 0 {
			out(u.busyPercents/u.sampledRanks/100, world)
		}
	}
}

func idleGPUs(s *Sample, out emit) {
	gpus := 0.0
	for _, job := range s.Idle {
		gpus += float64(job.GPUs)
	}
	if s.Idle != nil { // Only the leader has this series.
		out(gpus)
	}
}
