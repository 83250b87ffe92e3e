package process

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
)

// Each test here holds a safe default, and then runs the upgrade step that the changelog gives.

// fails runs a script that must fail with a message.
func (u *batchUser) fails(message, script string) {
	u.t.Helper()
	code, out, errs := u.try(script)
	require.NotZero(u.t, code, script)
	require.Contains(u.t, out+errs, message, script)
}

func TestDefaults_OfBatchJobs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1)

	t.Run("no output file is lost", func(t *testing.T) {
		u := p.user(t)
		const script = "#!/bin/sh\nn=${SLURM_RESTART_COUNT:-0}; echo $n; echo $n >&2; srun -o step echo $n\n" +
			"[ $n = 1 ] || { scontrol requeue $SLURM_JOB_ID; sleep 600; }"
		for options, want := range map[string]string{"": "0 1", "--open-mode=truncate": "1"} {
			u.sh("echo earlier | tee out err step")
			u.requireEnd(u.sbatch("-o out -e err "+options, script), "COMPLETED")
			for _, file := range []string{"out", "err", "step"} {
				require.Equal(t, want, u.sh("grep -x '[01]\\|earlier' "+file+" | xargs"), file+" "+options)
			}
		}
		id := u.sbatch("--hold", "#!/bin/sh\necho new")
		u.sh(fmt.Sprintf("echo of Slurm >slurm-%s.out; scontrol release %[1]s", id))
		u.requireEnd(id, "COMPLETED")
		require.Equal(t, "of Slurm\nnew\n", u.read("slurm-"+id+".out"))
	})

	t.Run("steps wait for their processors", func(t *testing.T) {
		u := p.user(t)
		u.write("step", "#!/bin/sh\necho $1 >>begun; until [ -e end ]; do sleep 0.05; done")
		id := u.sbatch("-n 2 -c 2 -o out", "#!/bin/sh\nfor i in 1 2 3; do srun -n1 ./step plain & done; wait")
		u.awaitText("out", "add --overlap")
		u.awaitText("begun", "plain\nplain\n")
		u.sh("srun --jobid " + id + " -n1 true") // a visitor does not wait
		require.Equal(t, "plain\nplain\n", u.read("begun"))
		u.sh("touch end")
		u.requireEnd(id, "COMPLETED")
		require.Equal(t, "plain\nplain\nplain\n", u.read("begun"))

		const meeting = "#!/bin/sh\nsrun $1 sh -c 'touch a; until [ -e b ]; do sleep 0.05; done' &\n" +
			"until [ -e a ]; do sleep 0.05; done; srun $1 touch b; wait; rm a b"
		u.write("meeting", meeting)
		u.sh("sbatch -W meeting --overlap; SLURM_OVERLAP=1 sbatch -W meeting; sbatch -W --wrap 'srun srun true'")
	})

	t.Run("an option about scheduling is obeyed or refused", func(t *testing.T) {
		u := p.user(t)
		for option := range strings.FieldsSeq(`--licenses=x --clusters=other --tmp=1G --reservation=r --no-kill --exclusive=user
			--contiguous --spread-job --reboot --core-spec=1 --batch=x --priority=TOP`) {
			name, _, _ := strings.Cut(option, "=")
			u.fails(name, "sbatch "+option+" --wrap true")
		}
		u.fails("--licenses", "srun --licenses=x true")
		u.fails("SBATCH_RESERVATION", "SBATCH_RESERVATION=r sbatch --wrap true")
		for options, want := range map[string]string{"--priority=7": "7", "--nice": "-100", "--priority=7 --nice=2": "5"} {
			id := u.sbatch("--hold "+options, "#!/bin/sh\ntrue")
			require.Equal(t, want, u.sh("squeue -h -o %Q -j "+id+"; scancel "+id))
		}
		u.sh("sbatch -W -M muster --no-kill=off --hint=nomultithread -A a -q q --wckey k --wrap 'srun --licenses=x true'")
	})

	t.Run("submit refuses a script for sbatch", func(t *testing.T) {
		u := p.user(t)
		u.write("sweep.sh", "#!/bin/sh\n#SBATCH --array=1-3 -N 1 -J x\necho ran >>runs")
		u.fails("muster sbatch", "muster submit sweep.sh")
		u.fails("muster sbatch", "muster submit -- sh sweep.sh")
		u.write("odd.sh", "#SBATCH --array=1-3 --frobnicate\ntrue")
		u.fails("muster sbatch", "muster submit odd.sh")
		u.write("private.sh", "#!/bin/sh\n#MUSTER --private\ntrue")
		u.fails("muster sbatch", "muster submit private.sh")
		u.fails("would do the same", "muster submit --array 1-3 sweep.sh")
		u.sh("sed -i 's/ran/$MUSTER_ARRAY_INDEX/' sweep.sh; muster submit --wait --array 1-3 sweep.sh")
		require.Equal(t, "1 2 3", u.sh("sort runs | xargs"))
	})

	t.Run("no job starts against an unknown dependency", func(t *testing.T) {
		ann, bob := p.person(t, "ann", "vision"), p.person(t, "bob", "audio")
		id := bob.sbatch("--hold --array 0-1", "#!/bin/sh\ntrue")
		bob.fails("99999", "sbatch -d afterok:"+strings.Repeat("9", 30)+" --wrap true")
		bob.fails("no element 7", "sbatch -d afterok:"+id+"_7 --wrap true")
		ann.fails("permission", "sbatch -d afterok:"+id+" --wrap true")
		p.user(t).must("cluster", "set", "visibility=pool")
		ann.fails("another team", "sbatch -d afterok:"+id+" --wrap true")
		ann.fails("no job has had the number 987654", "sbatch -d afterok:987654 --wrap true")
		ann.sh("sbatch -W -d afterok:0 --wrap true")
	})
}

// saver notes each signal, and needs its loader and its output until it has saved.
const saver = `#!/usr/bin/env python3
import os, signal, subprocess, sys, time
loader = subprocess.Popen(["sleep", "600"])
def note(number, _):
    with open("signals", "a") as file:
        print(signal.Signals(number).name, file=file)
    if number == signal.SIGTERM:
        time.sleep(0.5)
        print("saved with a loader" if loader.poll() is None else "the loader has died", flush=True)
        loader.kill()
        sys.exit(75)
signal.signal(signal.SIGTERM, note)
signal.signal(signal.SIGUSR1, note)
print("ready", flush=True)
while True:
    time.sleep(1)
`

func TestDefaults_SignalsReachTheProgramBelowAShell(t *testing.T) {
	need.RealTime(t)
	needPython(t)
	t.Parallel()
	p := newBatchPool(t, 1)
	for name, c := range map[string]struct{ flags, script string }{
		"plain":     {"", "#!/bin/sh\n./saver | tee log; touch next"},
		"exit-trap": {"", "#!/bin/bash\ntrap 'rm -f scratch' EXIT\n./saver | tee log; touch next"},
		"nested":    {"", "#!/usr/bin/env bash\nsh -c './saver; touch next' | tee log; touch next"},
		"forwarder": {"--signal-to program", "#!/bin/bash\n./saver >log &\n" +
			"trap 'kill -USR1 $!' USR1; trap 'kill $!; wait; exit' TERM\nwhile :; do wait; done"},
	} {
		t.Run(name, func(t *testing.T) {
			u := p.user(t)
			u.write("saver", saver)
			u.write("job.sh", c.script)
			u.sh("muster submit --name " + name + " --gpus 0 --grace 30s " + c.flags + " ./job.sh")
			u.awaitText("log", "ready")
			u.sh("muster world signal " + name + " USR1")
			u.awaitText("signals", "SIGUSR1")
			u.sh("muster cancel " + name)
			u.awaitText("log", "saved with a loader")
			u.shows("Stopped", "world", "get", name)
			require.Equal(t, "SIGUSR1\nSIGTERM\n", u.read("signals"))
			u.sh("test ! -e next")
		})
	}

	t.Run("a warning spares a shell without a handler", func(t *testing.T) {
		u := p.user(t)
		for script, want := range map[string]string{
			"#!/bin/sh\n":                                                    "survived",
			"#!/bin/bash\n# USR1\ntrap : EXIT\n":                             "survived",
			"#!/bin/bash\ntrap : EXIT\necho USR1\n":                          "survived",
			"#!/bin/bash\ntrap 'echo warned' EXIT\ntrap 'echo saves' USR1\n": "saves",
		} {
			u.write("job.sh", script+"sleep 3; echo survived")
			require.Contains(t, u.sh("muster submit --wait --time 61s --warn USR1@1m ./job.sh"), want, script)
		}
	})

	t.Run("a trap on EXIT finds what the trainer has saved", func(t *testing.T) {
		u := p.user(t)
		u.write("saver", saver)
		u.write("inner.sh", "#!/bin/bash\ntrap 'cp log inner' EXIT\n./saver | tee log; touch next")
		u.write("job.sh", "#!/bin/bash\ntrap 'cp inner outer' EXIT\n./inner.sh; touch next")
		u.sh("muster submit --name staged --grace 10m ./job.sh")
		u.awaitText("log", "ready")
		u.sh("muster cancel staged")
		u.shows("Stopped", "world", "get", "staged")
		u.awaitText("outer", "saved with a loader")
		u.sh("test ! -e next")
	})

	t.Run("an inner script saves in a trap", func(t *testing.T) {
		u := p.user(t)
		u.write("inner.sh", "#!/bin/bash\ntrap 'echo saved >log; exit' TERM; echo ready >log; sleep 600")
		u.write("job.sh", "#!/bin/bash\n./inner.sh; true")
		u.sh("muster submit --name inner --grace 10m ./job.sh")
		u.awaitText("log", "ready")
		u.sh("muster cancel inner")
		u.awaitText("log", "saved")
	})
}

func TestDefaults_NoMPIRankRunsAlone(t *testing.T) {
	need.RealTime(t)
	need.Command(t, "install mpich and libmpich-dev", "mpicc.mpich", "-show")
	need.Command(t, "install libopenmpi-dev", "mpicc.openmpi", "--showme")
	t.Parallel()
	u := newBatchPool(t, 1).user(t)
	u.write("solver.c", "#include <mpi.h>\n#include <stdio.h>\n"+
		`int main(){int n;MPI_Init(0,0);MPI_Comm_size(MPI_COMM_WORLD,&n);printf("size %d\n",n);return MPI_Finalize();}`)
	u.sh("mkdir bin; mpicc.mpich solver.c -o bin/solver; mpicc.openmpi solver.c -o open")
	u.write("job.sh", "#!/bin/sh\n# prepare\nBIN=./bin\nSEED=1 nice \"$BIN/solver\" --fast")
	u.fails("use --mpi,", "muster submit --wait --procs 2 job.sh")
	u.write("sub.sh", "(cd bin && ./solver)")
	u.fails("use --mpi,", "muster submit --wait --procs 2 -- bash -euo pipefail sub.sh")
	u.fails("use --mpirun", "muster submit --wait --procs 2 -- ./open")
	require.Equal(t, 2, strings.Count(u.sh("muster submit --wait --procs 2 --mpi job.sh"), "size 2"))
	require.Equal(t, 2, strings.Count(u.sh("muster submit --wait --procs 2 --mpi=false job.sh"), "size 1"))

	u.sh("sbatch -W -n 2 -o out --wrap 'srun ./job.sh'")
	require.Equal(t, "size 2\nsize 2\n", u.read("out"))

	// Accelerate and Lightning would take these variables for a start by MPI.
	u.write("train.sh", "#!/bin/sh\nls bin/solver\n! env | grep ^PMI_")
	u.sh("muster submit --wait --procs 2 train.sh")
}

func TestDefaults_AnImageIsReadOnly(t *testing.T) {
	need.RealTime(t)
	p := newPyxisPool(t)
	u := p.user(t)
	const write = "sh -c 'echo weights >/model.pt'"
	u.fails("Read-only file system", "muster submit --wait --name lost --image $ONE -- "+write)
	u.shows("--mount DIR:TARGET.*--writable", "explain", "lost")
	u.sh(`muster submit --wait --image $ONE -- sh -c 'touch kept /var/tmp/a /run/a /dev/shm/$$ && rm /dev/shm/$$ && test $PIP_USER = 0'`)
	u.sh("test -e kept; muster submit --wait --image $ONE --writable -- " + write)

	u.write("job.sh", "#!/bin/sh\n\"$@\" "+write)
	for _, line := range []string{"--container-image=$ONE %s job.sh", "job.sh srun --container-image=$ONE %s", "--container-image=$ONE job.sh srun %s"} {
		u.fails("Read-only file system", "sbatch -W -o out "+fmt.Sprintf(line, "")+" || { cat out; exit 1; }")
		u.sh("sbatch -W -o out " + fmt.Sprintf(line, "--container-writable"))
	}
}

func TestDefaults_OfFailuresAndMemory(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1)

	t.Run("kept ranks run to their end", func(t *testing.T) {
		u := p.user(t)
		u.must("cluster", "set", "eviction-timeout=1s")
		u.write("job.sh", "#!/bin/sh\ntouch $MUSTER_WORLD.$RANK; until [ -e $MUSTER_WORLD.$((1 - RANK)) ]; do sleep 0.05; done\n"+
			"[ $RANK = 0 ] || exit 1; until [ -e end ]; do sleep 0.05; done; touch finished")
		u.sh("muster submit --name kept --procs 2 --on-failure keep job.sh")
		u.shows("Unhealthy", "world", "get", "kept")
		u.fails("evicted", "muster submit --name asked --procs 2 --on-failure keep --eviction 3s --wait job.sh; muster explain asked; exit 1")
		u.sh("touch end")
		u.shows("Failed", "world", "get", "kept")
		u.sh("test -e finished")
	})

	t.Run("so do those of muster run", func(t *testing.T) {
		u := p.user(t)
		u.write("job.sh", "#!/bin/sh\n[ $RANK = 0 ] || exit 3; until grep -q 'code 3' log; do sleep 0.05; done; sleep 2; touch finished")
		u.fails("", "env -u MUSTER_SERVERS muster run -n 2 --on-failure keep -- ./job.sh 2>log")
		u.sh("test -e finished")
	})

	t.Run("the kernel prefers ranks without reserved memory", func(t *testing.T) {
		u := p.user(t)
		score := func(flags string) (n int) {
			_, err := fmt.Sscan(u.sh("muster submit --wait "+flags+" -- cp /proc/self/oom_score_adj . >/dev/null; cat oom_score_adj"), &n)
			require.NoError(t, err)
			return n
		}
		var own int
		_, err := fmt.Sscan(u.sh("cat /proc/self/oom_score_adj"), &own)
		require.NoError(t, err)
		require.Equal(t, 1000, score(""))
		require.Equal(t, min(max(own+100, 0), 1000), score("--memory 100M"))
	})
}

func TestDefaults_OfPeople(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1)

	t.Run("the account of an agent serves only its owner and administrators", func(t *testing.T) {
		p := newBatchPool(t, 0)
		admin, olga := p.user(t), p.person(t, "olga", "vision")
		plain, _ := startHost(t, p.Cluster, "plain")
		p.joined(plain)
		admin.sh("muster submit --wait -- true")
		olga.fails("start it with --user", "muster submit --wait -- touch ran")
		olga.fails("start it with --user", "muster submit --name many --array 0-1 -- touch ran; muster wait many || muster explain many-0 && false")
		olga.sh("test ! -e ran")

		p.joined(p.addHost(t, "shared", "--user", ownUser).Program)
		olga.sh("muster submit --wait -- true")

		admin.must("cordon", "shared")
		olga.sh("muster host --machine own --state-dir own --cgroups off 2>log & trap 'kill $!; wait' EXIT\n" +
			"until muster hosts | grep -q '^own '; do sleep 0.1; done; muster submit --wait -- true")
	})

	t.Run("the jobs of a revoked user are held", func(t *testing.T) {
		admin, ann := p.user(t), p.person(t, "ann", "vision")
		admin.must("cordon", batchHostPrefix+"1")
		ann.sh("muster submit --name one -- touch one; muster submit --name many --array 0-1 -- touch many")
		admin.sh("muster state save before")
		require.Contains(t, admin.sh("muster access revoke ann 2>&1"), "held 2 jobs")
		admin.shows("its owner was revoked", "explain", "one")
		admin.sh("muster state restore before --yes; muster release --restored")
		admin.sh("muster uncordon " + batchHostPrefix + "1; muster submit --wait -- true")
		admin.shows("its owner was revoked", "explain", "one")
		ann.sh("test ! -e one -a ! -e many")
		admin.sh("muster release one many; muster wait one; muster wait many")
	})

	t.Run("only an administrator chooses a receiver on the leader", func(t *testing.T) {
		var posts atomic.Int32
		receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { posts.Add(1) }))
		defer receiver.Close()
		admin, bob := p.user(t), p.person(t, "bob", "audio")
		for _, flags := range []string{receiver.URL, strings.Replace(receiver.URL, "127.0.0.1", "localhost", 1), receiver.URL + " --array 0-1"} {
			bob.fails("notify-allow", "muster submit --notify "+flags+" -- true")
		}
		admin.must("cluster", "set", "notify-allow=127.0.0.1")
		bob.sh("muster submit --wait --notify " + receiver.URL + " -- true")
		p.Eventually("a post", func() bool { return posts.Load() > 0 })
	})
}

func TestDefaults_OfGPUs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const outsider = 1 << 23

	t.Run("busy ones are avoided", func(t *testing.T) {
		t.Parallel()
		gpus := fakegpu.New(t, 5)
		gpus.Occupy(0, outsider, "python3")
		gpus.Set(1, "memory.used", "78000") // no process is listed
		gpus.Occupy(2, outsider+1, "/usr/bin/nvidia-cuda-mps-server")
		gpus.Occupy(3, outsider+2, "browser")
		gpus.Set(3, "display_active", "Enabled")
		r := newGPURig(OneServer(t), gpus)
		r.awaitOut(0, 1)
		r.shows(`FENCE(?s).* no: \S`, "hosts")
		r.agent.Stop()
		r = newGPURig(OneServer(t), gpus, "--avoid-busy-gpus=false")
		r.hang("train", "--procs", "5")
		r.runs("train.1.4")
	})

	t.Run("one that is taken after the last poll is not given out", func(t *testing.T) {
		t.Parallel()
		gpus := fakegpu.New(t, 2)
		r := newGPURig(New(t), gpus, "--gpu-poll", "1h")
		r.must("submit", "--wait", "--gpus", "2", "--", "true")
		gpus.Occupy(0, outsider, "python3")
		gpus.Set(0, "memory.used", "500")
		r.hang("train")
		gpu, _ := r.runs("train.1.0")
		require.Equal(t, 1, gpu)
	})

	t.Run("two models are numbered by bus", func(t *testing.T) {
		t.Parallel()
		gpus := fakegpu.New(t, 2)
		gpus.Set(1, "name", "NVIDIA RTX A6000")
		r := newGPURig(OneServer(t), gpus)
		r.hang("train")
		gpu, _ := r.runs("train.1.0")
		gpus.Xid(1-gpu, 48)
		r.awaitOut(1 - gpu)
	})

	t.Run("a run is not restarted for the fault of a stranger", func(t *testing.T) {
		t.Parallel()
		gpus, dir := fakegpu.New(t, 2), t.TempDir()
		c := OneServer(t) // only its Eventually is used
		run := startOnGPUs(t, gpus, slices.Concat([]string{"run", "--restart", "all", "--cwd", dir}, gpus.Flags()[2:],
			[]string{"--", "sh", "-c", "echo $$ >$MUSTER_ATTEMPT; exec sleep 600"})...)
		defer run.Stop()
		gpus.Occupy(0, pids(t, c, dir, 1)[0], "sleep")
		gpus.Occupy(1, outsider, "python3")
		gpus.Xid(1, 119)
		gpus.Xid(0, 48)
		pids(t, c, dir, 2)
		require.Contains(t, run.Log(), "Xid 48")
		require.NotContains(t, run.Log(), "119")
	})
}
