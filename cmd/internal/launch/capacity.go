package launch

import (
	"context"
	"fmt"
	"io"
	"time"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
)

// withdrawPatience is how long a node that is too small tries to stop the job in its cluster.
const withdrawPatience = 10 * time.Second

// checkCapacity returns an error if this node has fewer GPUs, processors or memory than its ranks
// need. No other node can run those ranks, so the job would wait for ever.
func checkCapacity(spec *musterv1.WorldSpec, offer *musterv1.HostSpec, inSlurm bool) error {
	count := func(n uint64) string { return fmt.Sprint(n) }
	gpuRemedy, cpuRemedy, memoryRemedy := ", or list the GPUs in CUDA_VISIBLE_DEVICES", "", ""
	if inSlurm {
		gpuRemedy = ", or request more from Slurm with --gpus-per-node"
		cpuRemedy = ", or request more from Slurm with --cpus-per-task"
		memoryRemedy = ", or request more from Slurm with --mem"
	}
	resources := spec.GetResources()
	ranks := uint64(spec.GetProcsPerHost())
	for _, r := range []struct {
		flag, lack, remedy string
		perRank, offered   uint64
		text               func(uint64) string
	}{
		{"--gpus", "too few GPUs", gpuRemedy, uint64(resources.GetGpus()), uint64(len(offer.GetDevices())), count},
		{"--devices", "too few GPUs", gpuRemedy, uint64(spec.GetExec().GetDevicesPerProc()), uint64(len(offer.GetDevices())), count},
		{"--cpus", "too few CPUs", cpuRemedy, uint64(resources.GetMilliCpus()), uint64(offer.GetMilliCpus()), render.CPUsText},
		{"--memory", "too little memory", memoryRemedy, resources.GetMemoryBytes(), offer.GetMemoryBytes(), render.MemoryText},
	} {
		if r.perRank > r.offered/ranks {
			return fmt.Errorf("%s: -n %d with %s %s needs %s, and it offers %s; ask for less%s",
				r.lack, ranks, r.flag, r.text(r.perRank), r.text(ranks*r.perRank), r.text(r.offered), r.remedy)
		}
	}
	return nil
}

// withdraw tries to stop a job for which this node is too small, so that the other nodes do not
// wait. lack is the error of checkCapacity, which the caller reports in any case.
func (j *job) withdraw(ctx context.Context, cfg Config, lack error) {
	ctx, cancel := context.WithTimeout(ctx, withdrawPatience)
	defer cancel()
	j.lack = lack
	cfg.Log = io.Discard
	_ = j.start(ctx, cfg) // With j.lack set, this calls endUnstarted instead of running ranks.
}

// endUnstarted stops the world with j.lack as the reason, but only if the world still waits for its
// first start. A node that joins by mistake must not end a running job.
func (j *job) endUnstarted(ctx context.Context) error {
	world, err := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true})
	if err != nil || world == nil {
		j.ended = err == nil // Without an error, another node has already ended the world.
		return err
	}
	waits := world.GetCondition().GetStatus() == musterv1.Status_STATUS_PENDING
	if !waits || world.GetAttempt() > 1 || world.GetFirstCause() != nil {
		return nil
	}
	if err := j.stop(fmt.Sprintf("node %s has %v", j.machine, j.lack)); err != nil {
		return err
	}
	j.ended = true
	return nil
}
