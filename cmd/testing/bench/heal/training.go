package heal

import (
	"context"
	"os/exec"
	"time"
)

// trainers is the number of ranks of a training. They share one host.
const trainers = 2

// trainer is a Python script for each rank. It reports like sleeper, but only when it has completed
// its first step. It loads no checkpoint and no data, so a real training needs longer.
const trainer = `
import os, sys, threading, time

def end_with_benchmark():
    try:
        open(sys.argv[1] + ".end").read()
    finally:
        os._exit(0)

threading.Thread(target=end_with_benchmark, daemon=True).start()

import torch

torch.distributed.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(8, 1))
optimizer = torch.optim.SGD(model.parameters(), lr=0.01)

def step():
    optimizer.zero_grad()
    model(torch.ones(8)).square().sum().backward()
    optimizer.step()

step()
with open(sys.argv[1], "w") as pipe:
    pipe.write(f"{os.environ['RANK']} {os.getpid()} {os.getppid()}\n")
while True:
    time.sleep(0.1)
    step()
`

// Training kills a rank of a training with PyTorch. The times are until all ranks have completed
// their next step. As under torchrun, each round has a new job.
func Training(ctx context.Context, muster string, rounds int) (Result, error) {
	spec := restarted(trainer)
	spec.Exec.Program = python
	return Measure(rounds, func() (took time.Duration, err error) {
		err = onCluster(ctx, muster, 1, 0, trainers, spec, func(ctx context.Context, j *job) (err error) {
			took, err = j.heal(ctx, 1, j.killOne)
			return err
		})
		return took, err
	})
}

// TrainingTorchrun does the same as Training with one agent of torchrun.
func TrainingTorchrun(ctx context.Context, _ string, rounds int) (Result, error) {
	return Measure(rounds, func() (time.Duration, error) {
		return killUnderTorchrun(ctx, 1, trainers, python, trainer)
	})
}

// ImportTorch measures a Python that only imports torch, from its start until its end.
func ImportTorch(ctx context.Context, _ string, rounds int) (Result, error) {
	return Measure(rounds, func() (time.Duration, error) {
		begun := time.Now()
		err := exec.CommandContext(ctx, python, "-c", "import torch").Run()
		return time.Since(begun), err
	})
}
