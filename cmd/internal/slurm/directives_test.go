package slurm

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTranslate(t *testing.T) {
	for lines, want := range map[string]string{
		"-N1 -n1 --gres=gpu:2 -c 3 --mem=64gb":          "--gpus 2 --cpus 3 --memory 64G|--nodes --ntasks",
		"-G 4 --mem 500 -x a,b":                         "--gpus 4 --memory 500M --avoid-hosts a,b|",
		"--nodes=1 --ntasks-per-node=8 --gres=gpu:1":    "|--nodes --ntasks-per-node --gres",
		"-N2 --gpus-per-node=8 --mem=1G":                "|--nodes --gpus-per-node --mem",
		"-n 4 -c 2":                                     "|--ntasks --cpus-per-task",
		"-w a,b -G 2":                                   "|--nodelist --gpus",
		"--exclusive -c 2":                              "|--exclusive --cpus-per-task",
		"--gres=gpu:a100:1 --mem=0":                     "|--gres --mem",
		"--gres=gpu:1 -G 2":                             "|--gres --gpus",
		"-t 1\n#SBATCH -t 10:30 # -n 4":                 "--time 11m|",
		"-t 1-12\nls\n#SBATCH -n 2":                     "--time 2160m|",
		"-t 0 --signal=USR1@300":                        "|--time --signal",
		"--requeue":                                     "--requeue|",
		"--requeue --no-requeue":                        "|--requeue --no-requeue",
		"-J run -a 0-9%2 -o %A.out -d afterok:7 -D /up": "|--job-name --array --output --dependency --chdir",
		"-x '$(a)' --comment=\x1b[2J":                   "|--exclude --comment",
	} {
		script, err := ReadScript("job.sh", "#!/bin/sh\n#SBATCH "+lines)
		require.NoError(t, err)
		flags, others := Translate(script.Settings)
		assert.Equal(t, want, strings.Join(flags, " ")+"|"+strings.Join(others, " "), lines)
	}
}

func TestVariablesRead(t *testing.T) {
	for script, want := range map[string]string{
		"echo ${LRS[$SLURM_ARRAY_TASK_ID]}":         "SLURM_ARRAY_TASK_ID",
		"echo $((SLURM_PROCID==0))":                 "SLURM_PROCID",
		"echo $SLURMD_NODENAME=up":                  "SLURMD_NODENAME",
		"os.environ['SLURM_NTASKS']":                "SLURM_NTASKS",
		"SLURM_NODEID=${SLURM_NODEID:-0}":           "SLURM_NODEID",
		"export SLURM_OWN=1\necho $SLURM_OWN":       "",
		" # $SLURM_JOB_ID\necho $MY_SLURM_X SLURM_": "",
	} {
		assert.Equal(t, want, strings.Join(VariablesRead(script), " "), script)
	}
}
