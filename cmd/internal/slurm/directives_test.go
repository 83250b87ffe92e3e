package slurm

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestTranslate(t *testing.T) {
	for lines, want := range map[string]string{
		"-N2 --ntasks-per-node 4 --gres=gpu:8 --mem=64gb": "--procs 8 --procs-per-host 4 --gpus 2 --memory 16G|",
		"-n 4 -G a100:4 -c 3 --mem-per-cpu=500":           "--procs 4 --gpus 1 --cpus 3 --memory 1500M|--gpus=a100",
		"-t 90 --signal=B:USR1@300 # -n 4":                "--time 90m --warn USR1@300s|",
		"-t 1\r\n\r\n##SBATCH -n 2\r\n#SBATCH\t-t 10:30":  "--time 10m30s|",
		"-t 1-12\nls\n#SBATCH -n 2":                       "--time 1-12|",
		`-J "my run" -a 0-9%2 -o 'my logs/%A.out'`:        "--name my-run-%j --log-file 'my logs/%j-%a.out' --array 0-9%2|",
		"--requeue -d afterany:7:8":                       "--restart all --after-any 7,8|",
		"-p gpu --exclusive --mem=0 -o %N -N 0":           "|--exclusive --mem=0 --nodes=0 --output=%N --partition=gpu",
		"--comment=\x1b[2J":                               `|'--comment=\x1b[2J'`,
	} {
		got := Translate("#!/bin/sh\n#SBATCH " + lines)
		assert.Equal(t, want, strings.Join(got.Flags, " ")+"|"+strings.Join(got.Others, " "), lines)
	}
}
