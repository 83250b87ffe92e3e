package process

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// member returns a user with a login of the team vision.
func (p *batchPool) member(t *testing.T) *batchUser {
	t.Helper()
	u := p.user(t)
	token := u.must("access", "add", "ann", "--role", "operator", "--team", "vision", "--lasting")
	u.env = append(u.env, "MUSTER_TOKEN="+strings.TrimSpace(token))
	return u
}

func TestSizing_BatchJobsAvoidADrainThatTheyWouldMiss(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 0)
	for i, flags := range []string{"--cpus=16 --label=partition=first", "--cpus=8 --label=partition=second", "--cpus=8 --label=partition=second"} {
		common := []string{
			"host", "--user", ownUser, "--servers", p.Addresses(), "--machine", fmt.Sprint(batchHostPrefix, i+1), "--state-dir", t.TempDir(),
			"--slots", "16", "--advertise", "127.0.0.1", "--cgroups", "off",
		}
		agent := Start(t, fmt.Sprint(batchHostPrefix, i+1), append(common, strings.Fields(flags)...)...)
		t.Cleanup(func() { agent.Stop() })
		p.joined(agent)
	}
	p.must("drain", batchHostPrefix+"1", "--by", "48h", "--backfill")
	ann := p.member(t)

	const report = ` sh -c 'echo $SLURM_JOB_NUM_NODES $SLURM_JOB_PARTITION'`
	require.Equal(t, "1 first", ann.sh("salloc -n 16 --time 1:00:00"+report))
	require.Equal(t, "2 second", ann.sh("salloc -n 16 --time 3-0"+report))
	require.Equal(t, "1 second", ann.sh("srun -p first,second"+report))

	p.must("team", "set", "vision", "--default-time", "1h")
	ann.sbatch("-p first,second -o short", "#!/bin/sh\n"+report)
	ann.sbatch("-n 16 --time 3-0 -o long", "#!/bin/sh\n"+report)
	ann.awaitText("short", "1 first")
	ann.awaitText("long", "2 second")
	ann.sbatch("-n 16 --time 1-0 --array 0-2%1 -o task%a", "#!/bin/sh\n"+report)
	ann.awaitText("task2", "2 second")
}

func TestSizing_NoPreemptionThatADrainMakesUseless(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1, "--min-run", "0s")
	u := p.user(t)
	u.sh("muster submit --name low --gpus 4 --preemptible --grace 10m -- sh -c 'echo start >>low; exec sleep 600'")
	u.awaitText("low", "start")
	u.must("drain", batchHostPrefix+"1", "--by", "2h", "--backfill")

	u.sh("muster submit --name long --priority 5 --gpus 4 --time 110m --grace 1s -- true")
	u.shows("after a preemption it would not end before maintenance", "queue")
	u.shows("Live", "world", "get", "low")
	u.sh("muster submit --name short --priority 5 --gpus 4 --time 1h --wait -- true")
}

func TestSizing_MemoryZeroIsAllMemoryOfTheNode(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1)
	p.joined(p.addHost(t, batchHostPrefix+"2", "--memory", "9000M").Program)
	u := p.user(t)
	u.sbatch("-N 2 --mem=0 -o all", "#!/bin/sh\nsrun --mem=3000M echo step\nuntil [ -e end ]; do sleep 0.1; done")
	u.awaitText("all", "step\nstep")

	u.sbatch("-J little --mem=1M -o little", "#!/bin/sh\ntest -e end && echo later")
	u.shows("0 of 1 MiB of memory is free", "queue")
	u.sh("sbatch --wait --wrap true") // it reserves no memory
	u.write("end", "")
	u.awaitText("little", "later")
}

func TestSizing_DefaultsSuitEveryKindOfJob(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 0)
	ann := p.member(t)
	p.must("team", "set", "vision", "--default-cpus-per-gpu", "2", "--default-memory-per-gpu", "600M", "--default-memory-per-cpu", "50M")
	ann.sh(`muster submit --name early -- sh -c 'echo GPU $CUDA_VISIBLE_DEVICES >early'`)
	p.joined(p.addHost(t, batchHostPrefix+"1").Program)
	ann.awaitText("early", "GPU 0")
	ann.shows(`Memory per proc: +600`, "world", "get", "early")

	const script = "#!/bin/sh\nsrun echo $SLURM_CPUS_ON_NODE $SLURM_CPUS_PER_GPU $SLURM_MEM_PER_GPU $SLURM_MEM_PER_CPU."
	plain := ann.sbatch("--wait --gres=gpu:2 -J plain -o plain", script)
	array := ann.sbatch("--gres=gpu:2 --array=0 --no-requeue -J array -o array", script+"\nexit 1") // again repeats failed tasks
	ann.try("muster wait " + array)
	named := ann.sbatch("--wait --gres=gpu:2 --mem-per-cpu=10 -J named -o named", script)
	ann.awaitText("plain", "4 2 600 .")

	p.must("team", "set", "vision", "--default-cpus-per-gpu", "3", "--default-memory-per-gpu", "200M")
	ann.sh("muster again " + plain + " && muster again " + array + " && muster again " + named)
	ann.awaitText("plain", "6 3 200 .")
	ann.awaitText("array", "6 3 200 .")
	ann.awaitText("named", "6 3 10.")
	for name, want := range map[string]string{"plain": "6|400M", "named": "6|60M"} {
		require.Equal(t, want, ann.sh("sacct -nPX -o ReqCPUS,ReqMem --name "+name+" | tail -n 1"))
	}

	p.must("team", "set", "vision", "--default-cpus-per-gpu", "9") // no host has 18
	ann.sh("rm plain; muster again " + plain)
	ann.awaitText("plain", "6 3 200 .")
}

func TestSizing_JobsWithoutGPUsRunOnHostsThatJoinLater(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 0)
	ann := p.member(t)
	p.must("team", "set", "vision", "--default-cpus-per-gpu", "7", "--default-memory-per-gpu", "56G", "--default-memory-per-cpu", "50M")
	join := func(name string, flags ...string) {
		agent, _ := startHost(t, p.Cluster, name, append(flags, "--cpus", "4", "--memory", "1G", "--cgroups", "off", "--user", ownUser)...)
		p.joined(agent)
	}
	ann.sh("muster submit --name early -- true")
	ann.sh("muster submit --name sweep --array 0-2%1 -- true")
	ann.sh("muster submit --name next --after early -- true")
	join("small", "--slots", "2")
	ann.sh("muster submit --name wide --procs 4 -- true")
	ann.sh("muster submit --name labeled --on kind=cpu -- true")
	join("large", "--slots", "4", "--label", "kind=cpu")
	for _, job := range []string{"early", "sweep", "next", "wide", "labeled"} {
		ann.sh("muster wait " + job)
	}
	ann.shows(`Memory per proc: +50`, "world", "get", "early")
}
