package process

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// torchXScript has the options that TorchX gives to sbatch and srun for one replica with a GPU.
const torchXScript = `#!/bin/bash
#SBATCH --job-name=trainer-0 --requeue --ntasks-per-node=1 --cpus-per-task=2 --mem=1024 --gpus-per-task=1 --ntasks=1
srun --output=slurm-"$SLURM_JOB_ID"-trainer-0.out --error=slurm-"$SLURM_JOB_ID"-trainer-0.err --wait=60 --kill-on-bad-exit=1 \
	--export=ALL,GREETING=hello sh -c 'echo $GREETING; exec sleep 600'
`

// TestSlurmClients_CommandLinesOfTorchX runs the commands behind torchx run, status, list and
// cancel, and checks what TorchX reads from their output.
func TestSlurmClients_CommandLinesOfTorchX(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, patientLease...).user(t)
	u.logIn("ann")

	require.Regexp(t, `^slurm \d+\.\d+\.\d+$`, u.sh("sinfo --version"))
	require.Equal(t, "PARTITION,MEMORY\nall*,4000", u.sh("sinfo --format %P,%m --noconvert"))
	id := u.sbatch("", torchXScript)
	u.awaitText("slurm-"+id+"-trainer-0.out", "hello")

	type node struct {
		Name   string
		CPUs   struct{ Used int }
		Memory struct{ Allocated int }
	}
	var queue struct {
		Jobs []struct {
			Name      string
			Directory string                                      `json:"current_working_directory"`
			Resources struct{ Nodes struct{ Allocation []node } } `json:"job_resources"`
		}
	}
	require.NoError(t, json.Unmarshal([]byte(u.sh("squeue --json -j "+id)), &queue))
	require.Len(t, queue.Jobs, 1)
	job := queue.Jobs[0]
	require.Equal(t, "trainer-0", job.Name)
	require.Equal(t, u.dir, job.Directory)
	require.Equal(t, "[{"+batchHostPrefix+"1 {2} {1024}}]", fmt.Sprint(job.Resources.Nodes.Allocation))

	u.sh("scancel " + id)
	u.Eventually("the end of the job", func() bool { return u.sh("squeue --noheader") == "" })
	require.Regexp(t, `(?m)\AJobID\|JobName\|.*\|State\|.*\n`+id+`\|trainer-0\|.*\|CANCELLED`, u.sh("sacct --parsable2 -j "+id))

	var account struct {
		Jobs []struct {
			ID    int `json:"job_id"`
			State struct{ Current []string }
		}
	}
	require.NoError(t, json.Unmarshal([]byte(u.sh("sacct --json -S1970-01-01-00:00:01")), &account))
	require.Equal(t, "[{"+id+" {[CANCELLED]}}]", fmt.Sprint(account.Jobs))

	// Other clients try --json first, and repeat the command without it only after these words.
	for _, command := range []string{"scontrol show node", "scontrol show partition", "scontrol show config", "scontrol ping", "sinfo"} {
		code, out, errs := u.try(command + " --json")
		require.Equal(t, 1, code, command)
		require.Empty(t, out, command)
		require.Contains(t, errs, "unrecognized option", command)
		u.sh(command)
	}
}
