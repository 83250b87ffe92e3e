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

// underSlurm returns a command that runs a script of bash in dir, beside a new Slurm with room for
// some jobs. Slurm gets namespaces of its own, so it cannot reach another Slurm, and all its
// processes end with the script.
func underSlurm(ctx context.Context, dir string, jobs int, script string, args ...string) *exec.Cmd {
	unshare := []string{"--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", slurmScript + script, "slurm"}
	cmd := exec.CommandContext(ctx, "unshare", append(unshare, args...)...)
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = dir, os.Stderr, local.Attributes()
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), fmt.Sprint("HOSTS=", jobHosts), fmt.Sprint("SLOTS=", jobSlots), fmt.Sprint("JOBS=", jobs)}
	return cmd
}

// slurmBatch runs some jobs, and prints how long they took.
const slurmBatch = `mode=$1 submitters=$2
printf '#!/bin/sh\n%s\n' "$3" >job.sh
began=$(date +%s%N)
if [ "$mode" = array ]; then
	sbatch --quiet --array "0-$((JOBS - 1))" job.sh
else
	seq 0 $((JOBS - 1)) | xargs -P "$submitters" -n 1 sbatch --quiet job.sh
fi >/dev/null
while [ -n "$(squeue -h -o %i)" ]; do sleep .2; done
echo "$(($(date +%s%N) - began))ns"`

// runSlurm runs a batch as an "array" or as single "jobs".
func runSlurm(mode string) func(context.Context, batch) (cost, error) {
	return func(ctx context.Context, b batch) (cost, error) {
		job := b.script("${SLURM_ARRAY_TASK_ID:-$1}")
		out, err := underSlurm(ctx, filepath.Dir(b.file), b.jobs, slurmBatch, mode, strconv.Itoa(jobSubmitters), job).Output()
		if err != nil {
			return cost{}, err
		}
		took, err := time.ParseDuration(strings.TrimSpace(string(out)))
		return cost{took: took}, err
	}
}
