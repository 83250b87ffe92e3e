package heal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/scratch"
)

const python, torchrun = "python3", "torch.distributed.run"

// newStore gives each attempt a store of its own, which is torchrun's best case. By default, recent
// versions keep the store. Then a new rank can read the address of a dead peer, and fail or hang.
const newStore = "TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1"

// Deadline is how long a job under torchrun may need to run again. Then its round counts as hung.
const Deadline = 30 * time.Second

// errHung is the result of a round that has missed the Deadline.
var errHung = errors.New("the job hangs")

// TorchVersion returns the version of the torch of python3, or "" if that cannot run torchrun.
func TorchVersion(ctx context.Context) string {
	out, err := exec.CommandContext(ctx, python, "-c", "import "+torchrun+"; print(torch.__version__)").Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}

// Torchrun does the same as Rank with two agents of torchrun.
func Torchrun(ctx context.Context, _ string, rounds int) (Result, error) {
	return Measure(rounds, func() (time.Duration, error) {
		return killUnderTorchrun(ctx, hosts, perHost, "sh", sleeper)
	})
}

// killUnderTorchrun starts a job, kills one rank, and returns how soon all ranks report again. Each
// round has a job of its own, since torchrun can hang at a later restart of the same job.
func killUnderTorchrun(ctx context.Context, hosts, perHost int, program, script string) (time.Duration, error) {
	var took time.Duration
	var hung bool
	err := underTorchrun(ctx, hosts, perHost, program, script, func(ctx context.Context, job *ranks) error {
		ctx, cancel := context.WithTimeoutCause(ctx, Deadline, errHung)
		defer cancel()
		begun := time.Now()
		if err := job.killOne(); err != nil {
			return err
		}
		last, err := job.await(ctx)
		took, hung = last.Sub(begun), errors.Is(err, errHung)
		if hung {
			return nil
		}
		return errors.Join(err, job.check())
	})
	if err == nil && hung {
		return 0, errHung
	}
	return took, err
}

// underTorchrun calls do with a job whose ranks have all reported.
func underTorchrun(ctx context.Context, hosts, perHost int, program, script string, do func(context.Context, *ranks) error) error {
	return local.Run(ctx, time.Hour, func(ctx context.Context, g *local.Group) error {
		pipe, err := openStarts(g.Dir)
		if err != nil {
			return err
		}
		// The ranks end with the pipe. They have sessions of their own, so they outlive a killed agent.
		defer pipe.close()
		if err := startTorchrun(g, hosts, perHost, program, script, pipe.path); err != nil {
			return err
		}
		job := &ranks{pipe, make([]start, hosts*perHost)}
		if _, err := job.await(ctx); err != nil {
			return err
		}
		return do(ctx, job)
	})
}

// startTorchrun starts an agent for each host. Its ranks run "program -c script pipe".
func startTorchrun(g *local.Group, hosts, perHost int, program, script, pipe string) error {
	addresses, err := scratch.FreeAddresses(1)
	if err != nil {
		return err
	}
	script = strings.ReplaceAll(script, "$$", "$$$$") // torchrun replaces variables as Python's string.Template does
	for i := range hosts {
		agent := exec.Command(python, "-m", torchrun,
			"--nnodes", fmt.Sprint(hosts), "--nproc_per_node", fmt.Sprint(perHost),
			"--rdzv_backend", "c10d", "--rdzv_id", "heal", "--rdzv_endpoint", addresses[0],
			"--max_restarts", "1000", "--monitor_interval", "0.1",
			"--redirects", "1", "--tee", "1", // torch 1.13 fails on their defaults under Python 3.11
			"--no_python", program, "-c", script, pipe)
		// The caller's environment can override newStore. TMPDIR receives the logs of the ranks.
		agent.Env = slices.Concat([]string{newStore}, os.Environ(), []string{"TMPDIR=" + g.Dir})
		if _, err := g.Start(fmt.Sprint("torchrun-", i), agent); err != nil {
			return err
		}
	}
	return nil
}
