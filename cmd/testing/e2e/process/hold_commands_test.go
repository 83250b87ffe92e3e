package process

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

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

// TestUpgrade_HoldsNeedTheNewRules: under the servers of a release, each new option fails with its
// name, and creates no job. The command lines of that release still work.
func TestUpgrade_HoldsNeedTheNewRules(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	skipUnlessReleaseHasVersion6(t)
	u := batchPoolOn(t, releasedCluster(t), 0).user(t)
	id := u.sh("sbatch --parsable --begin now --requeue --wrap true")
	for line, words := range map[string]string{
		"muster submit --hold -- true":                   "cannot use --hold or --begin",
		"muster submit --begin 1h --array 0-1 -- true":   "cannot use --hold or --begin",
		"muster submit --after-start " + id + " -- true": "cannot use --after-start",
		"muster hold " + id:                              "cannot hold jobs",
		"muster release " + id:                           "cannot release jobs",
		"muster requeue --hold " + id:                    "cannot use --hold",
		"sbatch -H --wrap true":                          "cannot use --hold or --begin",
		"srun --begin now+1hour true":                    "cannot use --hold or --begin",
		"sbatch --wrap true -d after:" + id:              "cannot use --dependency after",
		"scontrol hold " + id:                            "cannot hold, release or delay a job",
		"scontrol update StartTime=noon JobId=" + id:     "cannot hold, release or delay a job",
	} {
		code, _, errs := u.try(line)
		require.Equal(t, 1, code, line)
		assert.Regexp(t, words+".*version 7", errs, line)
	}
	assert.Equal(t, id+" 5:00 N/A", u.sh("scontrol update TimeLimit=5 JobId="+id+" && sinfo -h && squeue -h --start -o '%i %l %S'"))
	assert.Contains(t, u.sh("sbatch --test-only --wrap true 2>&1"), "the job is valid")
}

// TestUpgrade_OldClientsMeetHoldsAndNewSettings: the last release shows a held job as pending, and
// ignores the settings visibility and default-partition.
func TestUpgrade_OldClientsMeetHoldsAndNewSettings(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	skipUnlessReleaseHasVersion6(t)
	p, old := newBatchPool(t, 1), oldRelease(t)
	ann, bob := p.person(t, "ann", "vision"), p.person(t, "bob", "audio")
	p.must("cluster", "set", "visibility=pool", "default-partition=absent")
	ann.sh("muster submit --name kept --hold -- true")
	require.Regexp(t, `kept +Pending`, ann.sh(old+" jobs"))
	require.Equal(t, "PENDING", bob.sh("squeue -h -o %T"))
	require.Empty(t, bob.sh(old+" squeue -h"))
	bob.sh(old + " sbatch --wait --wrap true")
}

func skipUnlessReleaseHasVersion6(t *testing.T) {
	if !strings.Contains(printed(t, exec.Command(oldRelease(t), "--help")), "\n  seff ") {
		t.Skip("it needs a release with version 6: make test-upgrade FROM=v1.5.0")
	}
}
