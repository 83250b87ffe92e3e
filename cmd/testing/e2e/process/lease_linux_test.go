package process

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// beginCounting starts a task below srun and one below salloc. Both print until finish, which
// checks that each line has arrived once. The file pids has the process groups of the callers.
func beginCounting(t *testing.T, u *batchUser) (finish func()) {
	u.write("task", `#!/bin/sh
n=0; until [ -e go ]; do echo $((n += 1)); sleep 0.05; done; echo $((n += 1)); echo $n >$SLURM_JOB_NAME.lines; exit 3`)
	u.sh(`setsid sh -c 'echo -$$ >>pids; srun -J srun ./task >srun; echo code $? >srun.end' >/dev/null 2>&1 &
setsid sh -c 'echo -$$ >>pids; salloc -J salloc srun ./task >salloc; echo code $? >salloc.end' >/dev/null 2>&1 &`)
	u.awaitText("srun", "1")
	u.awaitText("salloc", "1")
	return func() {
		u.write("go", "")
		for _, name := range []string{"srun", "salloc"} {
			require.Equal(t, "code 3\n", u.awaitText(name+".end", "code"))
			require.Equal(t, u.sh("seq $(cat "+name+".lines)"), strings.TrimSpace(u.read(name)))
			require.Equal(t, "FAILED|3:0", u.sh(allocationPrelude+"ended "+name))
		}
	}
}

func TestAllocations_OutlastTheirAgent(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	pool := batchPoolOn(t, OneServer(t, patientLease...), 1)
	u := pool.user(t)
	finish := beginCounting(t, u)
	w := startShell(t, u.Cluster, person{dir: u.dir, env: u.env}, "--name", "shell")
	w.answers(u.Cluster, "echo $RANK-before", "0-before")
	agent := pool.hosts[batchHostPrefix+"1"]
	agent.Kill()
	agent.Again()
	finish()
	w.notes("(?s)opening a new one.*shell runs on")
	w.answers(u.Cluster, "echo $RANK-after", "0-after")
	w.press("exit 5\r")
	w.ends(5, "")
}

// The callers are stopped for longer than the pings and the minute together.
func TestAllocations_OutlastStoppedCallers(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	u := batchPoolOn(t, OneServer(t, patientLease...), 1).user(t)
	finish := beginCounting(t, u)
	u.sh("kill -s STOP -- $(cat pids)")
	time.Sleep(90 * time.Second)
	u.sh("kill -s CONT -- $(cat pids)")
	finish()
}

func TestAllocations_WaitForTheRestoreOfALostCluster(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	pool := batchPoolOn(t, New(t, patientLease...), 1)
	u := pool.user(t)
	u.sh(allocationPrelude + `muster cordon ` + batchHostPrefix + `1
{ srun echo ran; echo code $?; } >out 2>&1 &
await queued out; muster state save last.state`)
	pool.loseAll("--await-restore")
	pool.WaitReady()
	time.Sleep(5 * time.Second) // srun asks for its job each second, and nothing shows that it has
	u.sh("muster state restore last.state --yes; muster release --restored; muster uncordon " + batchHostPrefix + "1")
	require.Contains(t, u.awaitText("out", "code"), "ran\ncode 0\n")
}

func TestAllocations_ObeyASignalDuringAnOutage(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	pool := batchPoolOn(t, OneServer(t, patientLease...), 1)
	u := pool.user(t)
	u.sh(allocationPrelude + `{ srun sh -c 'echo runs; exec sleep 600' & echo $! >pid; wait $!; echo code $?; } >out 2>&1 &
await runs out; await . pid`)
	pool.Servers[0].Kill()
	u.sh("kill -TERM $(cat pid)")
	require.NotContains(t, u.awaitText("out", "code"), "code 0")
	pool.Servers[0].Start()
}

// No caller comes to the first node of the second attempt, and no lease ends this job.
func TestAllocations_WithoutAShellEndAfterARestart(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	u := batchPoolOn(t, OneServer(t, patientLease...), 1).user(t)
	u.limit = 3 * time.Minute
	require.Equal(t, "CANCELLED|0:0", u.sh(allocationPrelude+`
salloc --no-shell -J held; muster world restart $(id held) --all >&2; ended held`))
}

func TestSrun_AvoidsAGPUThatIsOut(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := batchPoolOn(t, OneServer(t, patientLease...), 2).user(t)
	require.Equal(t, "1\n1", u.sh(`salloc -N2 --gres=gpu:2 sh -ec '
warnings() { srun true 2>&1 | grep -c "out of service"; }
for host in $(scontrol show hostnames); do muster cordon $host --gpu 0 >&2; done
until [ $(warnings) = 2 ]; do sleep 0.05; done
srun --gres=gpu:1 printenv CUDA_VISIBLE_DEVICES
for host in $(scontrol show hostnames); do muster uncordon $host --gpu 0 >&2; done
until [ $(warnings) = 0 ]; do sleep 0.05; done'`))
}
