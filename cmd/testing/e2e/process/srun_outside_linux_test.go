package process

import (
	"crypto/sha256"
	"io"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// jobToVisit submits a script with some more directives, and returns when it runs. The script exits
// with 3 once the file "end" exists.
func (u *batchUser) jobToVisit(options, directives string) (id string) {
	u.t.Helper()
	id = u.sbatch("-o out "+options, "#!/bin/sh\n"+directives+"\n"+awaitInHome+"echo runs; await end; exit 3")
	u.awaitText("out", "runs")
	return id
}

// asSrun turns the command of startExec into an srun in a job.
func (u *batchUser) asSrun(id string, args ...string) func(*exec.Cmd) {
	return func(cmd *exec.Cmd) {
		cmd.Args = append([]string{cmd.Path, "srun", "--jobid", id}, args...)
		cmd.Dir, cmd.Env = u.dir, u.env
	}
}

func (u *batchUser) requireNoStep(id, why string) {
	u.t.Helper()
	code, _, errs := u.try("srun -N1 --jobid " + id + " touch intruded")
	require.Equal(u.t, 1, code, errs)
	require.Regexp(u.t, why, errs)
	require.NoFileExists(u.t, filepath.Join(u.dir, "intruded"))
}

func TestSrun_EntersAJob(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := batchPoolOn(t, OneServer(t, patientLease...), 2)
	owner := p.user(t)
	owner.env = append(owner.env, "OF_SUBMITTER=1", "KEY=xyzzy-is-the-key")
	id := owner.jobToVisit("-N2 --gres=gpu:2", "#MUSTER --secret-env KEY")
	srun := "srun --jobid " + id

	t.Run("tasks have the job's room and the caller's streams, variables and directory", func(t *testing.T) {
		u := p.user(t)
		code, out, errs := u.try(`printf 'a\0\377' | SLURM_JOB_ID=999 SLURM_NTASKS=5 OWN=x ` + srun + ` -w 127.0.0.2 sh -c '
cat; echo $SLURM_JOB_ID $SLURMD_NODENAME $CUDA_VISIBLE_DEVICES $OWN ${OF_SUBMITTER-unset} $(pwd) >&2; exit 3'`)
		require.Equal(t, 3, code, errs)
		require.Equal(t, "a\x00\xff", out)
		require.Contains(t, errs, id+" 127.0.0.2 0,1 x unset "+u.dir+"\n")
		masked := u.sh(srun + ` -o file sh -c 'echo ${#KEY} $KEY'; cat file`)
		require.Equal(t, 2, strings.Count(masked, "16 "), masked)
		require.NotContains(t, masked, "xyzzy")
	})
	t.Run("signals arrive, and a killed caller ends its step", func(t *testing.T) {
		u := p.user(t)
		u.sh("mkdir tasks")
		const task = `trap 'echo signaled >got' USR1; echo $$ >tasks/$SLURM_PROCID; while :; do sleep 0.1; done`
		e := startExec(t, u.Cluster, u.asSrun(id, "sh", "-c", task))
		tasks := pids(t, u.Cluster, filepath.Join(u.dir, "tasks"), 2)
		require.NoError(t, e.Process.Signal(syscall.SIGUSR1))
		u.awaitText("got", "signaled")
		require.NoError(t, e.Process.Kill())
		requireGone(t, u.Cluster, tasks)
	})
	t.Run("a terminal reaches a task, and from there one inside the job", func(t *testing.T) {
		u := p.user(t)
		const task = `trap 'stty size' WINCH; trap 'exit 4' INT; stty size; while :; do sleep 0.1; done`
		w := startWindow(t, u.Cluster, u.asSrun(id, "-N1", "--pty", "srun", "-N1", "-r1", "--pty", "sh", "-c", task))
		w.shows("31 101")
		require.NoError(t, pty.Setsize(w.ours, &pty.Winsize{Rows: 40, Cols: 90}))
		w.shows("40 90")
		w.press("\x03")
		w.ends(4, "Exited with exit code 4\r\n")
		require.Equal(t, w.before, w.modes())
		require.Contains(t, u.sh(srun+" --pty test ! -t 1 2>&1"), "disregarding --pty")
	})
	t.Run("the job's end lets tasks save, and blames none of them", func(t *testing.T) {
		u := p.user(t)
		const task = `trap 'sleep 0.2; echo saved; exit 7' TERM; echo waits >got; while :; do sleep 0.1; done`
		e := startExec(t, u.Cluster, u.asSrun(id, "-r1", "sh", "-c", task))
		u.awaitText("got", "waits")
		touch(t, owner.dir, "end")
		e.ends(7, `STEP \d+\.\d+ ON \S+ CANCELLED AT .* its job has ended`)
		require.Equal(t, "saved\n", e.out.String())
		require.NotContains(t, u.sh("muster wait "+id+"; muster explain "+id), "of step")
		u.requireNoStep(id, "already completing or completed")
	})
}

// TestSrun_EntersOnlyWhereExecMay: a colleague starts no step, and nobody does with --no-exec.
func TestSrun_EntersOnlyWhereExecMay(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := batchPoolOn(t, OneServer(t, patientLease...), 1)
	p.joined(p.addHost(t, "127.0.0.2", "--no-exec").Program)
	u := p.user(t)
	u.requireNoStep(p.user(t).jobToVisit("-N2", ""), `127\.0\.0\.2 .*--no-exec`)
	u.requireNoStep(p.user(t).jobToVisit("-w 127.0.0.2", ""), "refuses exec")

	ann, bob := p.user(t), p.user(t)
	ann.logIn("ann")
	bob.env = append(bob.env, "MUSTER_TOKEN="+bob.must("access", "add", "bob", "--role", "user", "--team", "vision", "--lasting"))
	element := ann.jobToVisit("-w 127.0.0.1 --array 4", "") + "_4"
	require.Equal(t, "4", ann.sh("srun --jobid "+element+" printenv SLURM_ARRAY_TASK_ID"))
	bob.requireNoStep(element, "Access/permission denied")
}

func TestSrun_OutlastsTheLeaderAndAReload(t *testing.T) {
	need.Long(t, "test-long")
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1, "--lease", "10s")
	u := p.user(t)
	id := u.jobToVisit("", "")
	in, sent, got := &trickle{source: rand.NewChaCha8([32]byte{})}, sha256.New(), sha256.New()
	e := startExec(t, u.Cluster, func(cmd *exec.Cmd) {
		u.asSrun(id, "cat")(cmd)
		cmd.Stdin, cmd.Stdout = io.TeeReader(in, sent), got
	})
	flows := func() {
		before := in.read.Load()
		u.Eventually("more input", func() bool { return in.read.Load() > before+1<<20 })
	}
	flows()
	p.Leader().Kill()
	flows()
	host := p.hosts["127.0.0.1"]
	host.Signal(syscall.SIGHUP)
	u.Eventually("the reload", func() bool { return strings.Contains(host.Log(), "exec goes on") })
	flows()
	in.stopped.Store(true)
	e.ends(0, "^$")
	require.Equal(t, sent.Sum(nil), got.Sum(nil))
	require.Equal(t, "adopted", u.sh("srun --jobid "+id+" echo adopted"))
}

func TestSrun_EntersAnImage(t *testing.T) {
	need.Long(t, "test-long")
	need.RealTime(t)
	u := newPyxisPool(t).user(t)
	id := u.jobToVisit("-N2 --container-image $TWO", "")
	const task = `echo $(cat /marker) $(pwd) $A $OWN`
	require.Equal(t, "two /code image x", u.sh("OWN=x srun -r1 --jobid "+id+" sh -c '"+task+"'"))
	w := startWindow(t, u.Cluster, u.asSrun(id, "-N1", "--pty", "sh", "-c", task+" >/dev/tty"))
	w.shows("two /code image")
	w.ends(0, "^$")
}
