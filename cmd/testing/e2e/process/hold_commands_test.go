package process

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"muster/cmd/testing/need"
)

// awaiting is a function of bash that repeats a command until it succeeds.
const awaiting = `set -e; await() { until "$@"; do sleep 0.1; done; }; `

// TestHoldCommands: holds, begin times, the dependency on a start and the default partition take
// effect on real hosts. The cases holds.sh and ondemand.sh compare Slurm's commands with Slurm.
func TestHoldCommands(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1, patientLease...)
	agent, _ := startHost(t, p.Cluster, "gpu1", "--label", "partition=gpu", "--cpus", "4")
	p.joined(agent)
	p.must("cluster", "set", "default-partition=gpu")
	subtests := p.sideBySide(t)
	defer subtests.wait()

	subtests.run("a job file is held, and another job follows its start", func(t *testing.T, u *batchUser) {
		u.write("job.yaml", "name: pair\nhold: yes\ncommand: touch started; until [ -e followed ]; do sleep 0.1; done\nroles: {a: {}, b: {}}\n")
		assert.Equal(t, "job.yaml\nsaid\n1", u.sh(awaiting+`
			muster submit -f job.yaml >&2
			muster submit --name follower --after-start pair -- touch followed >&2
			muster wait pair follower >/dev/null 2>said &
			await grep -qs 'job pair is held' said
			muster submit --wait -- true
			ls
			muster release pair >&2
			wait $!
			grep -c held said`))
	})
	subtests.run("a job starts at its begin time", func(t *testing.T, u *batchUser) {
		u.sh(`begin=$(($(date +%s) + 3)); muster submit --wait --begin @$begin -- sh -c "test \$(date +%s) -ge $begin"`)
	})
	subtests.run("job files have a begin time, and wait for a start", func(t *testing.T, u *batchUser) {
		u.write("later.yaml", "name: later\nbegin: 1h\ncommand: 'true'\n")
		u.write("behind.yaml", "name: behind\nafter-start: later\ncommand: 'true'\n")
		u.sh("muster submit -f later.yaml && muster submit -f behind.yaml")
		u.awaitOutput("^behind Dependency\nlater BeginTime\n$", "squeue -h -n later,behind -o '%j %r' | sort")
		u.sh(`set -e; scontrol update JobId=$(squeue -h -n later -o %i) StartTime=now; muster wait later behind`)
	})
	subtests.run("salloc and srun wait for a begin time and a release", func(t *testing.T, u *batchUser) {
		u.sh(awaiting + `
			for command in salloc srun; do
				begin=$(($(date +%s) + 2))
				$command -Q --begin $(date -d @$begin +%FT%T) sh -c "test \$(date +%s) -ge $begin"
			done
			salloc -Q --hold -J kept touch ran &
			await sh -c 'squeue -h -n kept -o %r | grep -q JobHeld'
			test ! -e ran
			scontrol release $(squeue -h -n kept -o %i)
			wait $!
			test -e ran`)
	})
	subtests.run("a requeued job stays held", func(t *testing.T, u *batchUser) {
		assert.Equal(t, "run\nrun\nrun", u.sh(awaiting+`
			muster submit --name long --requeue -- sh -c 'echo run >>runs; [ -e last ] || exec sleep 600' >&2
			muster world wait long --for live >&2
			await test -s runs
			muster requeue --hold long >&2
			await sh -c 'squeue -h -n long -o %T:%r | grep -q PENDING:JobHeld'
			touch last
			muster submit --wait -- true
			cat runs
			muster release long >&2
			muster wait long >&2
			cat runs`))
	})
	subtests.run("a task keeps its time limit while most others get a new one", func(t *testing.T, u *batchUser) {
		assert.Equal(t, "1 UNLIMITED\n2 7:00\n1 9:00\n2 9:00", u.sh(`set -e
			id=$(sbatch --parsable --hold --array 0-4 --wrap true)
			scontrol update JobId=${id}_[2-4] TimeLimit=7
			squeue -hrj $id -o '%K %l' | grep '^[12]' | sort
			scontrol update JobId=$id TimeLimit=9
			squeue -hrj $id -o '%K %l' | grep '^[12]' | sort
			scancel $id`))
	})
	subtests.run("jobs get the default partition", func(t *testing.T, u *batchUser) {
		assert.Equal(t, "all\ngpu*\ngpu\ngpu\ngpu\ngpu1", u.sh(`set -e
			sinfo -ho %P
			sbatch -QW -o out --wrap 'echo $SLURM_JOB_PARTITION'; cat out
			salloc -Q printenv SLURM_JOB_PARTITION
			srun -Q printenv SLURM_JOB_PARTITION SLURMD_NODENAME`))
		u.awaitOutput("no host of the default partition gpu", "sbatch --wrap true -w "+batchHostPrefix+"1 2>&1 || true")
	})
}
