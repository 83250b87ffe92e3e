package process

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// allocationPrelude has the functions of the scripts below. `ended NAME` prints the end of a job.
const allocationPrelude = `
id() { squeue -h -t all -n $1 -o %i; }
ended() { muster wait $(id $1) >/dev/null 2>&1; sacct -nXP -j $(id $1) -o State,ExitCode | sed 's/ by [0-9]*//'; }
await() { until grep -qs "$1" $2; do sleep 0.05; done; }
why() { muster explain $(id $1) | grep -m1 why: | grep -o "$2"; }
said() { sed -E 's/(allocation|job) [0-9]+/\1 N/' said; }
`

var allocationCases = map[string]struct{ script, want string }{
	"salloc runs a command": {`
SALLOC_GRES=gpu:2 SLURM_JOB_ID=9 SLURM_NTASKS=7 salloc -J command -N2 sh -c '
	echo $SLURM_NNODES ${SLURMD_NODENAME-here} ${SLURM_NTASKS-unset}; srun printenv SLURM_GPUS_ON_NODE; exit 4' 2>said
echo $?; said; ended command`, `
2 here unset
2
2
4
salloc: Granted job allocation N
salloc: Relinquishing job allocation N
FAILED|4:0`},

	"a shell gets the links and the servers": {`
echo 'echo $0 $SLURM_JOB_NAME; srun /bin/echo step' |
	env -u MUSTER_SERVERS PATH=/nowhere SHELL=/bin/sh $(command -v muster) salloc -Q --servers $MUSTER_SERVERS`, `
/bin/sh interactive
step`},

	"a command is missing or gets a signal": {`
salloc -J missing no-such-program; echo $?; ended missing
salloc -J term sh -c 'kill -INT $PPID; kill -TERM $PPID; exec sleep 600'; echo $?; ended term`, `
1
FAILED|1:0
1
FAILED|0:15`},

	"a command outlasts its job": {`
salloc sh -c 'scancel $SLURM_JOB_ID; until grep -q revoked said; do sleep 0.05; done; srun true; echo $?' 2>said
salloc -K sh -c 'scancel $SLURM_JOB_ID; exec sleep 600'; echo $?`, `
1
1`},

	"others wait for an allocation without a shell": {`
salloc --no-shell -J held 2>said; said
srun --jobid $(id held) echo inside
after="--dependency afterany:$(id held)"
srun -J hasty --immediate $after true 2>&1; ended hasty
salloc -J left $after true 2>said &
await queued said; kill -INT $!; wait $!; echo $?; said; ended left; rm said
srun -J next $after echo next 2>said &
await queued said; scancel $(id held); wait; said; ended next
muster again $(id next) 2>&1 | grep -o 'call srun again'`, `
salloc: Granted job allocation N
inside
srun: error: Unable to allocate resources: Requested nodes are busy
CANCELLED|0:0
1
salloc: Pending job allocation N
salloc: job N queued and waiting for resources
salloc: Job allocation N has been revoked.
salloc: Job aborted due to signal
CANCELLED|0:0
next
srun: job N queued and waiting for resources
srun: job N has been allocated resources
COMPLETED|0:0
call srun again`},

	"a directory is missing": {`
srun -N2 -D /nowhere pwd 2>said; grep -c 'going to /tmp instead' said
salloc --no-shell -J astray -D /nowhere
muster exec $(id astray) -- pwd; squeue -h -n astray -o '%Z %o'; scancel $(id astray)
TMPDIR=/nowhere salloc srun echo step`, `
/tmp
/tmp
2
/tmp
/nowhere (null)
step`},

	"only salloc's own variables select a job": {`
salloc -J marked sh -c '
	srun printenv SLURM_JOB_NAME
	env -u MUSTER_SALLOC_JOB srun printenv SLURM_JOB_NAME
	SLURM_JOB_ID=99999 srun printenv SLURM_JOB_NAME
	SLURM_JOB_ID=99999 SLURM_NTASKS=7 SLURM_LABELIO=1 srun --jobid $SLURM_JOBID printenv SLURM_JOB_NAME'`, `
marked
printenv
printenv
0: marked`},

	"the cause lies with a task or with the caller": {`
srun -J second -N2 sh -c '[ $SLURM_NODEID = 0 ] || kill -SEGV $$'; ended second; why second 'rank . on'
salloc -J local false; ended local; why local 'the command on.*'
srun -J hangup sh -c 'echo runs; exec sleep 600' >hangup & await runs hangup; kill -TERM $!; ended hangup; why hangup 'its caller.*'`, `
FAILED|0:11
rank 1 on
FAILED|1:0
the command on its caller's machine exited with code 1
FAILED|0:9
its caller got SIGTERM, and has killed the tasks`},

	"a job ends with its killed caller": {`
srun -J running sh -c 'echo runs; exec sleep 600' >running & await runs running; running=$!
srun -J waiting --dependency afterany:$(id running) true 2>waiting & await queued waiting
kill -KILL $!; ended waiting; kill -KILL $running; ended running | cut -d'|' -f1; why running 'its caller has gone'`, `
CANCELLED|0:0
CANCELLED
its caller has gone`},

	"salloc locks its links against systemd-tmpfiles": {`
salloc sh -c 'flock --nonblock --conflict-exit-code 7 ${PATH%%:*}/.. true; echo $?'`, `7`},

	"srun --test-only starts nothing": {`
srun --test-only -J tested touch ran 2>&1 | cut -d' ' -f1-6; echo $PIPESTATUS; id tested; ls`, `
srun: Job 0 to start at
0`},

	"srun has its own job": {`
mkdir sub
echo in | SLURM_JOB_ID=1 SLURM_GPUS=64 srun -l -N2 -n3 -c2 -D sub bash -c '
	echo $(cat) $SLURM_JOB_NAME $SLURM_NODEID $SLURM_CPUS_PER_TASK ${PWD##*/} $ENVIRONMENT' 2>&1 | sort
srun -J code sh -c 'exit 130'; echo $?; ended code
SLURM_JOB_NAME=killed srun sh -c 'kill -9 $$'; echo $?; ended killed
ls`, `
0: in bash 0 2 sub
1: in bash 0 2 sub
2: in bash 1 2 sub
srun: SLURM_JOB_ID is ignored here, so this is a new job; for a step in that job, add --jobid="1"
130
FAILED|2:0
137
FAILED|0:9
sub`},
}

func TestAllocations(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	pool := batchPoolOn(t, OneServer(t, patientLease...), 0)
	pool.joined(pool.addHost(t, "closed", "--no-exec").Program)
	require.Contains(t, pool.user(t).sh("! srun true 2>&1"), "all hosts have --no-exec")
	// The cases run side by side, and expect not to wait. By default a host has only a slot per GPU,
	// and keeps some of its processors for jobs with GPUs.
	roomy := []string{"--slots=64", "--cpus=128"}
	pool.joined(pool.addHost(t, batchHostPrefix+"1", roomy...).Program, pool.addHost(t, batchHostPrefix+"2", roomy...).Program)
	subtests := pool.sideBySide(t)
	defer subtests.wait()
	for name, c := range allocationCases {
		subtests.run(name, func(t *testing.T, u *batchUser) {
			_, out, errs := u.try(allocationPrelude + c.script)
			require.Equal(t, strings.TrimSpace(c.want), strings.TrimSpace(out), errs)
		})
	}
	subtests.run("salloc leaves the terminal to its shell", func(t *testing.T, u *batchUser) {
		w := startWindow(t, u.Cluster, func(cmd *exec.Cmd) {
			cmd.Args[1], cmd.Dir = "salloc", u.dir
			cmd.Env = u.env
		}, "--", "sh", "-i")
		w.press("sh -c 'echo $SLURM_NNODES-sleeps; exec sleep 600'\r")
		w.shows("1-sleeps")
		w.press("\x03")
		w.press("srun --pty stty size; exit 7\r")
		w.shows("31 101")
		w.ends(7, "Relinquishing")
	})
	subtests.run("muster shell has the links of its caller", func(t *testing.T, u *batchUser) {
		w := startShell(t, u.Cluster, person{dir: u.dir, env: u.env}, "--env", "PATH=/usr/bin:/bin")
		w.answers(u.Cluster, "salloc --version", "(Muster ")
		w.press("exit\r")
		w.ends(0, "")
	})
}

func TestAllocations_OutlastAKilledLeader(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	pool := newBatchPool(t, 2, patientLease...)
	u := pool.user(t)
	u.write("task", "#!/bin/sh\necho before; until [ -e go ]; do sleep 0.1; done; echo after; exit 3\n")
	u.sh(`{ srun -J srun ./task; echo "code $?"; } >srun 2>/dev/null &
{ salloc -J salloc srun ./task; echo "code $?"; } >salloc 2>/dev/null &`)
	u.awaitText("srun", "before")
	u.awaitText("salloc", "before")
	pool.Leader().Kill()
	u.write("go", "")
	for _, name := range []string{"srun", "salloc"} {
		require.Equal(t, "before\nafter\ncode 3\n", u.awaitText(name, "code"))
		require.Equal(t, "FAILED|3:0", u.sh(allocationPrelude+"ended "+name))
	}
}

func TestAllocations_NeedTheirCallerOnlyOnce(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	u := batchPoolOn(t, OneServer(t, patientLease...), 1).user(t)
	u.limit = 5 * time.Minute
	require.Equal(t, "CANCELLED|0:0\nCANCELLED|0:0\nRUNNING\nran\nCANCELLED|0:0", u.sh(allocationPrelude+`
salloc --no-shell -J held -G3
salloc --no-shell -J brief -G1
srun -J late -G1 echo late 2>late & await queued late; kill -KILL $!
salloc -J never -G4 echo never 2>never & await queued never; kill -KILL $!
srun -J patient -G4 sh -c 'echo ran; exec sleep 600' >runs 2>patient & await queued patient
scancel $(id brief); ended late; ended never
squeue -h -n held -o %T
muster state save queued.state >&2
scancel $(id held); await ran runs
muster state restore queued.state --yes >&2
wait; cat runs; ended patient`))
}

// The task outlasts the caller's patience, so the caller never sees the next attempt.
func TestAllocations_EndWithASlowRestart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	pool := batchPoolOn(t, OneServer(t, append([]string{"--proc-timeout", "1m"}, patientLease...)...), 1)
	out := pool.user(t).sh(allocationPrelude + `
salloc -J slow srun sh -c 'trap "" TERM; echo $MUSTER_WORLD >world; until grep -q revoked said; do sleep 0.05; done' 2>said &
await . world; muster world restart $(cat world) --all; wait; cat said; muster explain $(cat world)`)
	require.Contains(t, out, "an allocation does not run twice")
	require.NotContains(t, out, "attempt 2")
}
