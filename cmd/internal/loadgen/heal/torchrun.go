package heal

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"muster/cmd/internal/loadgen/local"
	"muster/cmd/testrun/scratch"
)

const python, torchrun = "python3", "torch.distributed.run"

// HasTorchrun reports whether torchrun is installed.
func HasTorchrun(ctx context.Context) bool {
	return exec.CommandContext(ctx, python, "-c", "import "+torchrun).Run() == nil
}

// Torchrun does the same as Rank with two agents of torchrun.
func Torchrun(ctx context.Context, _ string, rounds int) (r Result, err error) {
	return r, local.Run(ctx, time.Hour, func(ctx context.Context, g *local.Group) error {
		addresses, err := scratch.FreeAddresses(1)
		if err != nil {
			return err
		}
		pipe, err := openStarts(g.Dir)
		if err != nil {
			return err
		}
		defer pipe.close()
		job := ranks{pipe, make([]start, hosts*perHost)}
		script := strings.ReplaceAll(sleeper, "$$", "$$$$") // torchrun replaces variables as Python's string.Template does
		var agents []*local.Process
		for i := range hosts {
			agent, err := g.Start(fmt.Sprint("torchrun-", i), exec.Command(python, "-m", torchrun, "--nnodes", fmt.Sprint(hosts), "--nproc_per_node", fmt.Sprint(perHost),
				"--rdzv_backend", "c10d", "--rdzv_id", "heal", "--rdzv_endpoint", addresses[0], "--max_restarts", fmt.Sprint(2*rounds),
				"--redirects", "1", "--tee", "1", // torch 1.13 fails on their defaults under Python 3.11
				"--monitor_interval", "0.1", "--no_python", "sh", "-c", script, pipe.path))
			if err != nil {
				return err
			}
			agents = append(agents, agent)
		}
		if _, err = job.await(ctx); err == nil {
			r, err = measure(rounds, func() (time.Duration, error) {
				begun := time.Now()
				if err := job.killOne(); err != nil {
					return 0, err
				}
				last, err := job.await(ctx)
				return last.Sub(begun), err
			})
		}
		for _, agent := range agents {
			err = errors.Join(err, agent.Signal(syscall.SIGTERM))
		}
		for _, agent := range agents {
			_ = agent.Wait(ctx) // its exit code says that it was asked to end
		}
		return err
	})
}
