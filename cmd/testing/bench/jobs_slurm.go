package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/bench/local"
)

//go:embed jobs_slurm.sh
var slurmScript string

// checkSlurm returns why this machine cannot run a private Slurm.
func checkSlurm() error {
	if os.Getuid() != 0 {
		return errors.New("it needs root")
	}
	for _, program := range []string{"slurmctld", "slurmd", "munged", "ip", "unshare"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w; install slurm-wlm, munge and iproute2", err)
		}
	}
	return nil
}

// runSlurm runs a batch as an "array" or as single "jobs". Slurm gets namespaces of its own, so it
// cannot reach another Slurm, and all its processes end with the script.
func runSlurm(mode string) func(context.Context, batch) (time.Duration, error) {
	return func(ctx context.Context, b batch) (time.Duration, error) {
		cmd := exec.CommandContext(ctx, "unshare", "--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", slurmScript, "slurm",
			mode, strconv.Itoa(b.jobs), b.script("${SLURM_ARRAY_TASK_ID:-$1}"))
		cmd.Dir, cmd.Stderr, cmd.SysProcAttr = filepath.Dir(b.file), os.Stderr, local.Attributes()
		cmd.Env = []string{
			"PATH=" + os.Getenv("PATH"), fmt.Sprint("HOSTS=", jobHosts), fmt.Sprint("SLOTS=", jobSlots), fmt.Sprint("SUBMITTERS=", jobSubmitters),
		}
		out, err := cmd.Output()
		if err != nil {
			return 0, err
		}
		return time.ParseDuration(strings.TrimSpace(string(out)))
	}
}
