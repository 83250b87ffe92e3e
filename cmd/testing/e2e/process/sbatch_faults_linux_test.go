package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// processesBelow returns the descendants of a process, parents first. It omits those that end
// meanwhile.
func processesBelow(pid int) (all []int) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // the pattern is valid
	for _, thread := range threads {
		text, _ := os.ReadFile(thread)
		for word := range strings.FieldsSeq(string(text)) {
			if child, err := strconv.Atoi(word); err == nil {
				all = append(append(all, child), processesBelow(child)...)
			}
		}
	}
	return all
}

// freezeAll stops the agent of a host, and its keepers, nodes and tasks. It returns a function that
// sends them another signal.
func (h *batchHost) freezeAll() (signal func(syscall.Signal)) {
	processes := append([]int{h.run.PID()}, processesBelow(h.run.PID())...)
	signal = func(s syscall.Signal) {
		for _, pid := range processes {
			_ = syscall.Kill(pid, s) // it may have ended
		}
	}
	signal(syscall.SIGSTOP)
	return signal
}

// TestSbatch_LostHost: a step that loses a host does not return, so its script cannot take that for
// a crash. The job runs again on a spare, unless it has --no-requeue.
func TestSbatch_LostHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const script = `#!/bin/bash
#SBATCH --nodes=2 --open-mode=append
#MUSTER --replace-after 0s
echo "restart ${SLURM_RESTART_COUNT-unset} on $(scontrol show hostnames | sort | paste -sd ' ')"
srun bash -c '[ -n "$SLURM_RESTART_COUNT" ] || { echo $$ >>tasks/$SLURM_JOB_ID; exec sleep 600; }'
echo "srun has returned $?"
`
	for name, c := range map[string]struct {
		lost, left       string
		isFrozen, isLong bool
	}{
		"the first node is killed":  {lost: "127.0.0.1", left: "127.0.0.2", isLong: true},
		"the second node is killed": {lost: "127.0.0.2", left: "127.0.0.1"},
		"the second node is frozen": {lost: "127.0.0.2", left: "127.0.0.1", isFrozen: true, isLong: true},
	} {
		t.Run(name, func(t *testing.T) {
			if c.isLong {
				need.Long(t, "test-long")
			}
			t.Parallel()
			p := batchPoolOn(t, OneServer(t), 2)
			u := p.user(t)
			u.sh("mkdir tasks")
			requeued := u.sbatch("-o requeued", script)
			once := u.sbatch("-o once --no-requeue", script)
			tasks := pids(t, u.Cluster, filepath.Join(u.dir, "tasks"), 4)
			p.joined(p.addHost(t, "127.0.0.3").Program)

			signal := p.hosts[c.lost].freezeAll()
			if !c.isFrozen {
				signal(syscall.SIGKILL)
				p.hosts[c.lost].Ended()
			}
			func() {
				if c.isFrozen {
					defer signal(syscall.SIGCONT)
				}
				u.awaitText("requeued", "srun has returned 0")
				u.requireEnd(requeued, "COMPLETED")
				u.requireEnd(once, "NODE_FAIL")
			}()
			requireGone(t, u.Cluster, tasks)

			require.Contains(t, u.read("requeued"), "restart 1 on "+c.left+" 127.0.0.3\n")
			require.Equal(t, 1, strings.Count(u.read("requeued"), "srun has returned"), u.read("requeued"))
			require.NotRegexp(t, "srun has returned|restart 1", u.read("once"))
			require.Regexp(t, "why: .*"+c.lost+".* lost", u.must("explain", once))
		})
	}
}

// A stop reaches the script before any step that it has broken returns.
func TestSbatch_StopPrecedesTheNextLine(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := batchPoolOn(t, OneServer(t, patientLease...), 1)
	u := p.user(t)
	job := u.sbatch("-o out", `#!/bin/sh
srun --exclusive sh -c 'trap "exit 3" CONT; touch runs; sleep 600 & wait' || echo "went on after a step" &
until [ -e runs ]; do sleep 0.1; done
srun --exclusive true
echo "went on without a step"
`)
	u.awaitText("out", "step creation temporarily disabled")
	u.sh("scancel " + job)
	u.requireEnd(job, "CANCELLED")
	require.NotContains(t, u.read("out"), "went on")
}

// TestSbatch_StepsNeedNoCluster: one step runs, and others start, without servers, without agents
// and after a restore. A job that was waiting still has its script then.
func TestSbatch_StepsNeedNoCluster(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 2, patientLease...)
	u := p.user(t)
	id := u.sbatch("--open-mode=append", onTwoNodes+`
mkfifo input
srun --overlap -N1 -r1 cat <input &
exec 3>input
for phase in start no-servers no-agents restored; do
	until [ -e $phase ] || [ -e restored ]; do sleep 0.1; done
	echo "$phase: new tasks" $(srun printenv SLURM_PROCID | sort)
	echo "$phase: the old task" >&3
done
exec 3>&-
wait $!`)
	waiting := u.sbatch("-o waiting -d afterok:"+id, "#!/bin/sh\necho it has its script")
	var want string
	enter := func(phase string) {
		touch(t, u.dir, phase)
		want += phase + ": new tasks 0 1\n" + phase + ": the old task\n"
		require.Equal(t, want, u.awaitText("out", phase+": the old task\n"))
	}
	t.Cleanup(func() { touch(t, u.dir, "restored") }) // keepers outlive their agent
	enter("start")
	saved := filepath.Join(u.dir, "saved.state")
	u.must("state", "save", saved)

	for _, s := range p.Servers {
		s.Kill()
	}
	enter("no-servers")
	for _, h := range p.hosts {
		h.Kill()
	}
	enter("no-agents")

	p.startAll()
	for _, h := range p.hosts {
		h.Again()
	}
	for _, h := range p.hosts {
		p.joined(h.Program)
	}
	u.must("state", "restore", saved, "--yes")
	enter("restored")
	u.awaitText("waiting", "it has its script")
	u.requireEnd(id, "COMPLETED")
	u.requireEnd(waiting, "COMPLETED")
	require.Equal(t, want, u.read("out"))
	require.Equal(t, want, u.succeeds("logs", id+"/0"))
}
