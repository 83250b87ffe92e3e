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

// debianPrefix has the clients that Debian packages.
const debianPrefix = "/usr"

// Snakemake asks sacctmgr whether the account is the user's own.
func TestSlurmClients_Snakemake(t *testing.T) {
	need.Long(t, "test-long")
	need.Command(t, "install snakemake", debianPrefix+"/bin/snakemake", "--version")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, debianPrefix)
	u.sh("USER=ann snakemake --slurm --jobs 1 --default-resources slurm_account=ann")
	require.Equal(t, "ANN NORMAL\n", u.read("loud.txt"))
}

// Toil takes the interval of its polls from `scontrol show config`.
func TestSlurmClients_Toil(t *testing.T) {
	need.Long(t, "test-long")
	need.Command(t, "install toil", need.DebianPython, "-c", "import toil")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, debianPrefix)
	id := u.sh(need.DebianPython + " toil_flow.py ./store --batchSystem slurm --disableCaching")
	require.Equal(t, id+"|COMPLETED", u.sh("sacct -nXP -S now-1days -o JobID,State"))
}

// batchtools takes the fourth word of both streams for the id, and its template has an account.
func TestSlurmClients_Batchtools(t *testing.T) {
	need.Long(t, "test-long")
	need.Command(t, "install r-cran-batchtools", "Rscript", "-e", "library(batchtools)")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, debianPrefix)
	u.env = append(u.env, "USER=ann")
	require.Equal(t, "result: lab\nexpired: 0\nkilled: TRUE", u.sh("Rscript batchtools.R"))
	u.Eventually("the end of both jobs", func() bool { return u.sh("squeue --noheader") == "" })
	require.Regexp(t, `\ACOMPLETED\nCANCELLED.*\z`, u.sh("sacct -nXP -S now-1days -o State"))
}

func TestSlurmClients_Reportseff(t *testing.T) {
	conda := need.Conda(t, "reportseff")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, conda)
	id := u.sh("sbatch --parsable --wait --time 1 --mem 100 --wrap 'sleep 1'")
	for _, selection := range []string{id, "--user $(id -un)"} {
		require.Regexp(t, `(?m)^ *`+id+` +COMPLETED +00:00:\d\d +[\d.]+%`, u.sh("reportseff --no-color "+selection))
	}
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
