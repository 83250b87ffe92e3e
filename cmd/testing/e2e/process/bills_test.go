package process

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// Slurm's commands show what each kind of job got, and show the same from the history.
func TestBills_ShowWhatJobsGot(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1, patientLease...) // 16 CPUs, 4000M and 4 GPUs
	large, small := batchHostPrefix+"1", batchHostPrefix+"2"
	p.joined(p.addHost(t, small, "--cpus", "6", "--memory", "2000M").Program)
	u := p.user(t)
	lastJob := func() string { return u.sh("sacct -nXP -o JobID | tail -1") }
	want := map[string]string{} // by job
	const fields = " -o AllocCPUS,AllocTRES,ReqCPUS,ReqMem"

	whole := u.sbatch("-N 2 --exclusive --mem 100 -o out", "#!/bin/sh\necho $SLURMD_NODENAME $SLURM_CPUS_ON_NODE\nuntil [ -e go ]; do sleep 0.1; done")
	firstNode := strings.Fields(u.awaitText("out", "\n"))
	require.Equal(t, "22 1", u.sh("squeue -h -o '%C %c' -j "+whole))
	require.Contains(t, u.sh("scontrol show job "+whole), " NumCPUs=22 ")
	require.Equal(t, firstNode[0]+"|"+firstNode[1], u.sh("sacct -nP -o NodeList,AllocCPUS -j "+whole+".batch"))
	require.Regexp(t, `(?s)"count": 6,.*"tres_alloc_str": "cpu=22,.*"tres_req_str": "cpu=2,`, u.sh("squeue --json -j "+whole))
	u.sh("touch go; muster wait " + whole)
	want[whole] = "22|billing=22,cpu=22,gres/gpu=8,mem=6000M,node=2|2|200M"

	u.write("job.yaml", `roles:
  learner: {cpus: 4, memory: 100M, gpus: 0, hosts: [`+large+`], command: ["true"]}
  rollout: {cpus: 1, memory: 500M, gpus: 0, hosts: [`+large+`], replicas: 3, command: ["true"]}`)
	u.sh("muster submit -f job.yaml --wait")
	want[lastJob()] = "7|billing=7,cpu=7,mem=1600M,node=1|7|1600M"

	dependent := u.sbatch("--wait --exclusive --mem 100 -w "+small+" -d afterok:"+whole, "#!/bin/sh\ntrue")
	want[dependent] = "6|billing=6,cpu=6,gres/gpu=4,mem=2000M,node=1|1|100M"

	allMemory := u.sbatch("--wait -N 2 --mem 0", "#!/bin/sh\ntrue")
	want[allMemory] = "2|billing=2,cpu=2,mem=6000M,node=2|2|0"

	array := u.sbatch("--wait --array 0-1 --exclusive --mem 100 -w "+small, "#!/bin/sh\ntrue")
	require.Equal(t, array+"_0|6\n"+array+"_1|6", u.sh("sacct -nXP -o JobID,AllocCPUS -j "+array))

	u.sh("salloc --exclusive --mem 100 -w " + small + " true")
	want[lastJob()] = want[dependent]

	// The first attempt computes for a second of CPU time, and the second does nothing.
	u.write("work.sh", `[ -e failed ] && exit; touch failed; ulimit -t 1; while :; do :; done`)
	u.sh("muster submit --wait --restart all --cpus 2 --memory 100M -- sh work.sh")
	restarted := lastJob()
	want[restarted] = "2|billing=2,cpu=2,gres/gpu=1,mem=100M,node=1|2|100M" // the GPU came with its slot

	check := func() {
		for id, row := range want {
			require.Equal(t, row, u.sh("sacct -nXP -j "+id+fields), "job %s", id)
		}
		require.Regexp(t, `(?s)\nCluster: muster\n.*\nCores: 22\n.*% of 3.91 GB\n`, u.sh("seff "+whole))
		require.Contains(t, u.sh("seff "+allMemory), "% of 3.91 GB")
		require.Regexp(t, `(?s)"allocated": \[\s*\{\s*"count": 22,.*"requested": \[\s*\{\s*"count": 2,`, u.sh("sacct -X --json -j "+whole))
		used, err := strconv.ParseFloat(strings.TrimPrefix(u.sh("sacct -nXP -o TotalCPU -j "+restarted), "00:"), 64)
		require.NoError(t, err)
		require.Greater(t, used, 0.5, "the CPU time of the first attempt counts")
	}
	check()
	u.sh("muster cluster set ended-worlds=0")
	require.Contains(t, u.sh("muster jobs --since 1h -o json "+restarted), "onlyHistory")
	check()
}
