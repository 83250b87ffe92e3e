package goodput

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/scratch"
	musterv1 "muster/proto/muster/v1"
)

// limit bounds a training.
const limit = time.Hour

// Muster runs a plan on a new cluster. It also returns the cluster's own account of the job.
func Muster(ctx context.Context, muster string, p Plan) (r Result, account *musterv1.TimeAccount, err error) {
	err = cluster.Run(ctx, muster, limit, func(ctx context.Context, c *cluster.Cluster) error {
		// These are the defaults. More frequent reports would flatter the account.
		c.Flags = []string{"--report-interval", "2s", "--lease", "10s"}
		if err := c.Start(ctx); err != nil {
			return err
		}
		servers := "--servers=" + strings.Join(c.Addresses, ",")
		agent, err := c.Group.Start("host", exec.Command(c.Muster, "host", servers,
			"--slots", fmt.Sprint(ranks), "--keep", "1s", "--state-dir", filepath.Join(c.Dir, "host")))
		if err != nil {
			return err
		}
		submit := exec.Command(c.Muster, "submit", servers, "--name", "train", "--procs", fmt.Sprint(ranks), "--wait",
			"--restart", "all", "--max-restarts", "100", "--standby", "--watch-collectives",
			"--hang-after", p.HangAfter.String(), "--on-hang", "restart", "--", "python3")
		if r, err = p.train(ctx, c.Group, submit, limit); err != nil {
			return err
		}
		found, err := c.Client.Cluster().FindJob(ctx, &musterv1.FindJobRequest{Name: "train"})
		account = found.GetJob().GetAccount()
		return errors.Join(err, agent.Terminate(ctx))
	})
	return r, account, err
}

// Torchrun runs a plan under torchrun.
func Torchrun(ctx context.Context, p Plan) (r Result, err error) {
	addresses, err := scratch.FreeAddresses(1)
	if err != nil {
		return r, err
	}
	err = local.Run(ctx, limit, func(ctx context.Context, g *local.Group) (err error) {
		agent := exec.Command("python3", "-m", "torch.distributed.run", "--nproc_per_node", fmt.Sprint(ranks),
			"--rdzv_backend", "c10d", "--rdzv_id", "goodput", "--rdzv_endpoint", addresses[0],
			"--local_addr", "127.0.0.1", "--max_restarts", "100", "--monitor_interval", "0.1")
		// With a shared store, a new rank can read the address of a dead peer, and fail or hang.
		agent.Env = append(os.Environ(), "TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1", "TMPDIR="+g.Dir)
		r, err = p.train(ctx, g, agent, p.HangAfter)
		return err
	})
	return r, err
}

// train appends the program to the command of a launcher, runs that to its end, and measures it.
// timeout is that of the program's collectives.
func (p Plan) train(ctx context.Context, g *local.Group, launcher *exec.Cmd, timeout time.Duration) (Result, error) {
	args, err := p.install(g.Dir, timeout)
	if err != nil {
		return Result{}, err
	}
	launcher.Args = append(launcher.Args, args...)
	if err := runToItsEnd(ctx, g, launcher); err != nil {
		return Result{}, err
	}
	r, err := p.measure(g.Dir)
	averages, _ := os.ReadFile("/proc/loadavg") // it is only for readers
	_, _ = fmt.Sscan(string(averages), new(float64), &r.Load)
	return r, err
}

func runToItsEnd(ctx context.Context, g *local.Group, launcher *exec.Cmd) error {
	process, err := g.Start("launcher", launcher)
	if err != nil {
		return err
	}
	for !process.Ended() { // Wait has less patience than a training needs
		if err := load.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return process.Wait(ctx)
}
