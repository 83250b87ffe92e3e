package process

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// These tests run programs that were written for Slurm, and know nothing of Muster.

func TestSlurmClients_Submitit(t *testing.T) {
	conda := need.Conda(t, "submitit")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, conda)
	require.Equal(t, []string{
		"cluster: slurm",
		"tasks: ['0/4 is 0 on v1', '1/4 is 1 on v1', '2/4 is 0 on v2', '3/4 is 1 on v2']",
		"array: ['1', '4 from a checkpoint after 1 restart', '9']",
		"states: ['COMPLETED', 'COMPLETED', 'COMPLETED', 'CANCELLED']",
	}, strings.Split(u.sh("python sweep.py"), "\n"))
}

func TestSlurmClients_Dask(t *testing.T) {
	conda := need.Conda(t, "dask")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, conda)
	require.Equal(t, "the workers are its jobs: True\nsum: 10", u.sh("python dask_workers.py"))
	u.Eventually("the end of both workers", func() bool { return u.sh("squeue --noheader") == "" })
}

func TestSlurmClients_Accelerate(t *testing.T) {
	conda := need.Conda(t, "torch")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, conda)
	u.sh("sbatch --wait accelerate.sh")
	require.Contains(t, u.read("multinode.out"), "rank 0 of 2 on v1: sum 3")
	require.Contains(t, u.read("multinode.out"), "rank 1 of 2 on v2: sum 3")
}

// On USR1, Lightning saves a checkpoint and requeues its job, which then continues from there.
func TestSlurmClients_Lightning(t *testing.T) {
	conda := need.Conda(t, "torch")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, conda)
	id := u.sh("sbatch --parsable lightning.sh")
	for rank := range 2 {
		u.awaitText("out", fmt.Sprintf("restart 0: rank %d of 2 begins epoch 2", rank))
	}

	u.sh("scancel --signal USR1 " + id)
	for rank := range 2 {
		u.awaitText("out", fmt.Sprintf("restart 1: rank %d of 2 begins epoch 3", rank))
	}
	u.Eventually("the end of the job", func() bool { return u.sh("squeue --noheader") == "" })
	require.Equal(t, "COMPLETED", u.sh("sacct -nXP -o State -j "+id))
	require.NotContains(t, u.read("out"), "restart 1: rank 0 of 2 begins epoch 0")
}
