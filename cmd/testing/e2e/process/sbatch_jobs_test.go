package process

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// onTwoNodes begins a batch script for the first two hosts of a batchPool.
const onTwoNodes = "#!/bin/bash\n#SBATCH --nodelist=127.0.0.[1-2] --output=out\n"

// requireEnd waits for the end of a job, and requires its state in squeue.
func (u *batchUser) requireEnd(id, state string) {
	u.t.Helper()
	_, out, errs := u.Muster("wait", id, "--timeout", patience.String())
	require.Equal(u.t, state, u.must("squeue", "-h", "-t", "all", "-j", id, "-o", "%T"), out+errs)
}

// logIn gives the user the token of a new operator in the team vision. Its jobs have only their
// pass, since no file has that token.
func (u *batchUser) logIn(name string) {
	u.t.Helper()
	u.env = append(u.env, "MUSTER_TOKEN="+u.must("access", "add", name, "--role", "operator", "--team", "vision", "--lasting"))
}

// TestSbatch_ExplainNamesTheTask: the cause of a failed job is a task, and its code the script's.
func TestSbatch_ExplainNamesTheTask(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	subtests := batchPoolOn(t, OneServer(t, patientLease...), 2).sideBySide(t)
	defer subtests.wait()
	// `crash TASK CODE [OTHERS…]` fails in one task, and runs a command in the others.
	const crash = `#!/bin/sh
if [ "$SLURM_PROCID" != "$1" ]; then shift 2; exec "${@:-true}"; fi
echo "it begins"; echo "the last line before $2"; exit "$2"
`
	for name, c := range map[string]struct {
		steps            string
		host, task, step int
	}{
		"on the first node":         {"srun ./crash 1 7; seq 1000", 1, 1, 0},
		"with files of its own":     {"srun -o task-%t ./crash 2 7", 2, 2, 0},
		"on another node, with -K":  {"srun -K ./crash 3 7 sleep 600", 2, 3, 0},
		"after a tolerated failure": {"srun ./crash 0 5; srun true; srun ./crash 2 7", 2, 2, 2},
	} {
		subtests.run(name, func(t *testing.T, u *batchUser) {
			u.write("crash", crash)
			u.write("job.sh", onTwoNodes+"#SBATCH --ntasks-per-node=2\n"+c.steps+"\nexit 9\n")
			code, id, errs := u.try("sbatch --parsable --wait job.sh")
			require.Equal(t, 9, code, errs)
			id = strings.TrimSpace(id)
			require.Equal(t, "FAILED|9:0", u.must("sacct", "-XnP", "-j", id, "-o", "State,ExitCode"))
			explained := u.must("explain", id)
			require.Regexp(t, fmt.Sprintf(`why: .* on 127\.0\.0\.%d\b.*task %d of step %d exited with code 7`, c.host, c.task, c.step), explained)
			require.Contains(t, explained, "the last line before 7")
			require.NotContains(t, explained, "the last line before 5")
		})
	}
}

// TestSbatch_IsAJobOfMuster: a batch job has Muster's flags, and Muster's commands work on it.
func TestSbatch_IsAJobOfMuster(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := batchPoolOn(t, OneServer(t, slices.Concat(patientLease, []string{"--min-run", "1s", "--preempt-wait", "1s"})...), 2)
	// This is neither an address nor a domain name, so no name server is asked.
	p.joined(p.addHost(t, "127.0.0.256").Program)
	sdk := p.Client().Cluster()
	subtests := p.sideBySide(t)
	defer subtests.wait()

	subtests.run("--hang-after follows a task on the second node", func(t *testing.T, u *batchUser) {
		id := u.sbatch("", onTwoNodes+`#MUSTER --hang-after 2s --on-hang restart --restart all --max-restarts 0
srun -N1 -r1 bash -c 'for step in {1..25}; do echo $step >$MUSTER_PROGRESS; sleep 0.1; done; echo "it hangs"; exec sleep 600'`)
		u.awaitText("out", "it hangs")
		u.requireEnd(id, "FAILED")
		require.Regexp(t, `why: rank 1 on 127\.0\.0\.2 has made no progress .* since step 25`, u.must("explain", id))
		require.Equal(t, 1, strings.Count(u.read("out"), "has made no progress"), u.read("out"))
	})
	subtests.run("a reported hang shows until it ends", func(t *testing.T, u *batchUser) {
		id := u.sbatch("", onTwoNodes+`#MUSTER --hang-after 2s
srun -N1 -r1 bash -c 'echo 1 >$MUSTER_PROGRESS; until [ -e go ]; do sleep 0.1; done
for ((step = 2; ; step++)); do echo $step >$MUSTER_PROGRESS; sleep 0.1; done'`)
		const finding = "rank 1 on 127.0.0.2 has made no progress"
		u.awaitText("out", "muster: warning: job "+id+" hangs: "+finding)
		require.Regexp(t, `^RUNNING Hung 127\.`, u.must("squeue", "-h", "-j", id, "-o", "%T %r %R"))
		require.Regexp(t, `Live .* hung: `+finding, u.must("jobs", id))
		require.Regexp(t, `^.*; hung\nwhy: `+finding, u.must("explain", id))
		require.Equal(t, 1, strings.Count(u.read("out"), finding))
		troubled := func() []*musterv1.JobSummary {
			answer, err := sdk.ListJobs(t.Context(), &musterv1.ListJobsRequest{Patterns: []string{"*-" + id}, OnlyTroubled: true})
			require.NoError(t, err)
			return answer.Jobs
		}
		require.Len(t, troubled(), 1)
		u.write("go", "")
		u.shows("^None", "squeue", "-h", "-j", id, "-o", "%r")
		// A busy machine can delay a step by two seconds, which is another hang.
		u.Eventually("no job in trouble", func() bool { return len(troubled()) == 0 })
		u.must("scancel", id)
	})
	subtests.run("--preemptible gives way, and runs again", func(t *testing.T, u *batchUser) {
		need.Long(t, "test-long")
		const allGPUs = onTwoNodes + "#SBATCH --gres=gpu:4\n"
		id := u.sbatch("", allGPUs+`#MUSTER --preemptible
echo "restart ${SLURM_RESTART_COUNT-unset}" >>runs
[ -n "$SLURM_RESTART_COUNT" ] || srun sleep 600`)
		u.awaitText("runs", "unset")
		u.sbatch("", allGPUs+"#MUSTER --priority 5\necho urgent >>runs")
		require.Equal(t, "restart unset\nurgent\nrestart 1\n", u.awaitText("runs", "restart 1\n"))
		u.requireEnd(id, "COMPLETED")
	})
	subtests.run("--max-restarts counts crashes", func(t *testing.T, u *batchUser) {
		u.write("job.sh", onTwoNodes+`#MUSTER --restart all --max-restarts 2
#MUSTER --backoff 0s
srun -N1 -r1 sh -c 'echo ${SLURM_RESTART_COUNT-unset} >>runs; exit 4'`)
		code, _, errs := u.try("sbatch --wait job.sh")
		require.Equal(t, 4, code, errs)
		require.Equal(t, "unset\n1\n2\n", u.read("runs"))
	})
	subtests.run("--upload gives each node a copy", func(t *testing.T, u *batchUser) {
		u.sh("mkdir code; echo uploaded >code/data")
		u.sbatch(`--wait -o "$PWD/out"`, onTwoNodes+`#MUSTER --upload code
rm -r "$SLURM_SUBMIT_DIR/code"
srun --label cat data | sort`)
		require.Equal(t, "0: uploaded\n1: uploaded\n", u.read("out"))
	})
	subtests.run("logs, exec and again", func(t *testing.T, u *batchUser) {
		u.env = append(u.env, "COLOUR=red")
		id := u.sbatch("--open-mode=append", onTwoNodes+`
srun -N1 -r1 sh -c 'echo $COLOUR in $SLURM_JOB_ID; until [ -e end ]; do sleep 0.1; done'`)
		u.sh("rm job.sh")
		u.awaitText("out", "red")
		u.shows("red in "+id+"\n", "logs", id)
		u.must("exec", id+"/1", "--", "touch", "end")
		u.requireEnd(id, "COMPLETED")
		u.must("again", id)
		u.Eventually("the second job", func() bool { return strings.Count(u.read("out"), "\n") == 2 })
		require.Regexp(t, `\Ared in `+id+`\nred in \d+\n\z`, u.read("out"))
		require.Equal(t, 1, strings.Count(u.read("out"), " "+id+"\n"), "it has a number of its own")
	})
	subtests.run("a pass requeues and cancels only its own job", func(t *testing.T, u *batchUser) {
		u.logIn("ann")
		other := u.sh("sbatch --parsable -o /dev/null --wrap 'exec sleep 600'")
		u.env = append(u.env, "OTHER="+other)
		id := u.sbatch("--open-mode=append", onTwoNodes+`
if [ -z "$SLURM_RESTART_COUNT" ]; then
	scancel $OTHER; scontrol requeue $OTHER
	srun -N1 -r1 scontrol requeue $SLURM_JOB_ID
else
	echo "it runs again"
	scancel $SLURM_JOB_ID
fi
exec sleep 600`)
		u.awaitText("out", "it runs again")
		_, out, errs := u.Muster("wait", id, "--timeout", patience.String())
		require.Contains(t, out+errs, "its script has cancelled it")
		require.Regexp(t, `JobState=RUNNING .* Restarts=0 `, u.must("scontrol", "-o", "show", "job", other))
	})
	subtests.run("a name that does not resolve is noted", func(t *testing.T, u *batchUser) {
		u.sbatch("--wait -o out -w 127.0.0.1,127.0.0.256", "#!/bin/sh\nsrun true && echo done")
		require.Regexp(t, `\Amuster: warning: in SLURM_JOB_NODELIST, 127\.0\.0\.256 does not resolve .*/etc/hosts.*\ndone\n\z`, u.read("out"))
	})
	subtests.run("a login shell has srun", func(t *testing.T, u *batchUser) {
		// The script must not call the srun of a Slurm that is installed on this machine.
		u.sbatch("--wait", strings.Replace(onTwoNodes, "bash", "bash -l", 1)+`
[ "$(command -v srun)" -ef /proc/$PPID/exe ] && srun printenv SLURM_PROCID | sort >tasks`)
		require.Equal(t, "0\n1\n", u.read("tasks"), u.read("out"))
	})
}
