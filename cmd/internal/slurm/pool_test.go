package slurm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// testPool has three hosts with A100s, of which v3 is busy, and one with an A10.
func testPool() []Host {
	big, small := Share{CPUs: 16, GPUs: 4, Memory: 4000}, Share{CPUs: 8, GPUs: 1, Memory: 1000}
	a100 := map[string]string{"gpu": "a100-sxm4-80gb", "partition": "train", "ib": "yes"}
	return []Host{
		{Name: "v1", Labels: a100, Room: big, Free: big},
		{Name: "v2", Labels: a100, Room: big, Free: big},
		{Name: "v3", Labels: a100, Room: big},
		{Name: "w", Labels: map[string]string{"gpu": "a10", "partition": "debug"}, Room: small, Free: small},
	}
}

// placements has the nodes, the tasks, the room of each node and the labels, or else the error.
var placements = map[string]string{
	"":                                       "1 1 {1 0 0}",
	"-N3":                                    "3 3 {1 0 0}",
	"-N2 -n5 -c2":                            "2 5 {6 0 0}",
	"-n20":                                   "2 20 {10 0 0}",
	"-n5 --ntasks-per-node=2":                "3 5 {2 0 0}",
	"-n64 -O":                                "1 64 {1 0 0}",
	"-N3 -n2":                                "2 2 {1 0 0} Warning: can't run 2 processes on 3 nodes, setting nnodes to 2",
	"-N1-4 -c16":                             "2 2 {16 0 0}",
	"-w v2,w":                                "2 2 {1 0 0}",
	"--ntasks-per-node=8 --gres=gpu":         "1 8 {8 1 0}",
	"-n6 --gpus-per-task=1 --mem-per-cpu=1G": "2 6 {3 3 3072}",
	"-G6":                                    "2 2 {1 3 0}",
	"-G2 --gpus-per-task=1":                  "1 2 {2 2 0}",
	"-G2 --cpus-per-gpu=3 --mem-per-gpu=1gb": "1 1 {6 2 2048}",
	"--gpus-per-node=2 --ntasks-per-gpu=2":   "1 4 {4 2 0}",
	"-N2 -n2 --ntasks-per-node=4":            "2 2 {4 0 0}",
	"-N2 -G3 -x typo":                        `2 2 {1 2 0} --exclude "typo": the pool has no host "typo" all nodes get the same number of GPUs, so the job takes 4`,
	"-G h100:1 -G2":                          "1 1 {1 2 0}",
	"--gres=gpu:a10:1 --gres=gpu:2":          "1 1 {1 2 0}",
	"--gres=gpu:a10:1 --gres=none":           "1 1 {1 0 0}",
	"--gres=gpu:a10:1 --gpus-per-node=1":     "1 1 {1 1 0} gpu=a10",
	"--gres=scratch:9 --gres=gpu:2":          "1 1 {1 2 0}",
	"-N $N -c0 --mem=1.5G -N2 -c3 --mem=7":   "2 2 {3 0 7}",
	"-F /absent -x [ -w v2,w -x v1":          "2 2 {1 0 0}",
	"--mem=1500K":                            "1 1 {1 0 2}",
	"--gres=gpu:A10:1":                       "1 1 {1 1 0} gpu=a10",
	"-C ib&80gb -p all":                      "1 1 {1 0 0} gpu=a100-sxm4-80gb,ib=yes",
	"-p debug,train -c9":                     "1 1 {9 0 0} partition=train several kinds of host match; the job uses those with partition=train",
	"-N5":                                    `5 5 {1 0 0} --nodes "5": that needs 5 hosts, and the pool has 4 that fit, so the job waits for more`,

	"-c17":                        `--cpus-per-task "17": CPUs on each node: the job needs 17, and the largest host has 16`,
	"--gres=gpu:5":                `--gres "gpu:5": GPUs on each node: the job needs 5, and the largest host has 4`,
	"-w w --mem=2G":               `--mem "2G": memory on each node: the job needs 2048M, and the largest host has 1000M`,
	"-G17":                        `--gpus "17": that needs 5 hosts, and the pool has 3 that fit`,
	"-N2 -n5 --ntasks-per-node=2": `--ntasks "5": that needs 3 nodes, and the job may have only 2`,
	"-n1000000000":                `--ntasks "1000000000": give a number from 1 to 1048576`,
	"-w v[1-1000000000]":          `give at most 262144 hosts`,
	"-w v9":                       `--nodelist "v9": the pool has no host "v9"`,
	"-w v1 -x v[1-2]":             `the job also requires "v1"`,
	"-p cpu":                      `--partition "cpu": invalid partition specified`,
	"-p debug -w v1":              `no host meets all conditions of the job`,
	"-G h100:1":                   `--gpus "h100:1": no host has that type`,
	"-C nvme":                     `--constraint "nvme": no host has a label`,
	"--gres=lscratch:10":          `the only supported resource is gpu`,
	"--mem=1G --mem-per-gpu=1G":   `--mem-per-gpu "1G": cannot be combined with --mem`,
	"--mem=1.5G":                  `give megabytes, or a whole number`,
}

func place(t *testing.T, line string, pool []Host) (string, error) {
	size, err := ReadSize(settingsOf(t, line))
	if err != nil {
		return "", err
	}
	p, err := size.Place(pool)
	if err != nil {
		return "", err
	}
	text := fmt.Sprintln(p.Nodes, size.TasksOn(p.Nodes), size.ShareOn(p.Nodes), printLabels(p.Labels), strings.Join(p.Notes, " "))
	for _, note := range p.SiteNotes {
		text += "site: " + note
	}
	return strings.Join(strings.Fields(text), " "), nil
}

func TestPlace(t *testing.T) {
	for line, want := range placements {
		got, err := place(t, line, testPool())
		if isPlacement := strings.Contains(want, "{"); isPlacement {
			assert.NoError(t, err, line)
			assert.Equal(t, want, got, line)
		} else {
			assert.ErrorContains(t, err, want, line)
		}
	}
}

func TestPlace_WithoutLabelsOrHosts(t *testing.T) {
	room := Share{CPUs: 4}
	got, err := place(t, "-p gpu", []Host{{Name: "a", Room: room, Free: room}})
	require.NoError(t, err)
	assert.Equal(t, "1 1 {1 0 0} site: --partition has no effect, since no host has the label partition", got)
	got, err = place(t, "-N2 --gres=gpu:8", nil)
	require.NoError(t, err)
	assert.Equal(t, "2 2 {1 8 0}", got)
}
