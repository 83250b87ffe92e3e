package launch

import (
	"context"
	"fmt"
	"io"
	"time"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
)

// withdrawPatience is how long a node that is too small waits for the heads, to end the job there.
const withdrawPatience = 10 * time.Second

// checkCapacity returns what a node lacks if it offers less than its ranks ask for. The job has no
// other node for them, so it would wait for ever.
func checkCapacity(spec *musterv1.WorldSpec, offer *musterv1.HostSpec, inSlurm bool) error {
	count := func(n uint64) string { return fmt.Sprint(n) }
	findGPUs, findCPUs, findMemory := ", or name the GPUs in CUDA_VISIBLE_DEVICES", "", ""
	if inSlurm {
		findGPUs = ", or ask Slurm with --gpus-per-node"
		findCPUs = ", or ask Slurm with --cpus-per-task"
		findMemory = ", or ask Slurm with --mem"
	}
	resources := spec.GetResources()
	ranks := uint64(spec.GetProcsPerHost())
	for _, r := range []struct {
		flag, lack, remedy string
		each, offered      uint64
		text               func(uint64) string
	}{
		{"--gpus", "too few GPUs", findGPUs, uint64(resources.GetGpus()), uint64(len(offer.GetDevices())), count},
		{"--devices", "too few GPUs", findGPUs, uint64(spec.GetExec().GetDevicesPerProc()), uint64(len(offer.GetDevices())), count},
		{"--cpus", "too few processors", findCPUs, uint64(resources.GetMilliCpus()), uint64(offer.GetMilliCpus()), render.CPUsText},
		{"--memory", "too little memory", findMemory, resources.GetMemoryBytes(), offer.GetMemoryBytes(), render.MemoryText},
	} {
		if r.each > r.offered/ranks {
			return fmt.Errorf("%s: -n %d with %s %s needs %s, and it offers %s; ask for less%s",
				r.lack, ranks, r.flag, r.text(r.each), r.text(ranks*r.each), r.text(r.offered), r.remedy)
		}
	}
	return nil
}

// withdraw ends a job of several nodes for which this one is too small, so that the others do not
// wait for it. The lack is this node's error whether or not that succeeds.
func (j *job) withdraw(ctx context.Context, cfg Config, lack error) {
	ctx, cancel := context.WithTimeout(ctx, withdrawPatience)
	defer cancel()
	j.lack = lack
	cfg.Log = io.Discard
	_ = j.start(ctx, cfg)
}

// endUnstarted stops the world because of the lack, unless it has ever had all its nodes. A node
// that comes by mistake must not end a job that runs.
func (j *job) endUnstarted(ctx context.Context) error {
	world, err := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true})
	if err != nil || world == nil {
		j.ended = err == nil // another node was too small, too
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
