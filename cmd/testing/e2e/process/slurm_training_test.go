package process

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// batchTraining follows the output of testdata/slurm_clients/train.py.
type batchTraining struct{ *batchUser }

// rankStart is the first line of a rank in one attempt.
type rankStart struct {
	host, restartCount string
	afterStep          int
}

// starts returns those of all attempts, in the order of their lines.
func (tr batchTraining) starts() (starts []rankStart) {
	line := regexp.MustCompile(`(?m)^rank \d starts on (\w+) after step (\d+), SLURM_RESTART_COUNT (\w+)$`)
	for _, match := range line.FindAllStringSubmatch(tr.read("out"), -1) {
		step, _ := strconv.Atoi(match[2])
		starts = append(starts, rankStart{host: match[1], afterStep: step, restartCount: match[3]})
	}
	return starts
}

// steps returns the steps that a rank has printed.
func (tr batchTraining) steps(rank int) (steps []int) {
	line := regexp.MustCompile(fmt.Sprintf(`(?m)^rank %d has done step (\d+)\n`, rank))
	for _, match := range line.FindAllStringSubmatch(tr.read("out"), -1) {
		step, _ := strconv.Atoi(match[1])
		steps = append(steps, step)
	}
	return steps
}

// goesOn waits until each rank has printed further steps.
func (tr batchTraining) goesOn(when string) {
	tr.t.Helper()
	const further = 20 // about a second
	for rank := range 2 {
		want := len(tr.steps(rank)) + further
		tr.Eventually(fmt.Sprint("steps of rank ", rank, " ", when), func() bool { return len(tr.steps(rank)) >= want })
	}
}

// requireUnbroken checks that each rank has started once, and that no line is lost or repeated.
func (tr batchTraining) requireUnbroken() {
	tr.t.Helper()
	require.ElementsMatch(tr.t, []rankStart{{host: "v1", restartCount: "unset"}, {host: "v2", restartCount: "unset"}}, tr.starts())
	for rank := range 2 {
		for i, step := range tr.steps(rank) {
			require.Equal(tr.t, i+1, step, "rank %d", rank)
		}
	}
}

// One job of `srun torchrun` meets all failures in turn, since each start imports torch four times.
func TestSlurmTraining_ThroughFailures(t *testing.T) {
	conda := need.Conda(t, "torch")
	t.Parallel()
	if !isolate(t) {
		return
	}
	p := namedPool(t, New)
	tr := batchTraining{p.clientUser(t, conda)}
	id := tr.sh("sbatch --parsable torchrun.sh")
	tr.goesOn("at the start")
	p.addNamedHost(t, "v3")

	leader := p.Leader()
	leader.Kill()
	p.Leader()
	tr.goesOn("under a new leader")
	leader.Again()
	p.WaitReady()

	for _, server := range p.Servers {
		server.Kill()
	}
	for began := time.Now(); time.Since(began) < 2*time.Minute; {
		tr.goesOn("without servers")
	}
	for _, server := range p.Servers {
		server.Again()
	}
	p.WaitReady()
	tr.goesOn("after the servers have returned")

	agent := p.hosts["v1"] // that of the script
	agent.Kill()
	tr.goesOn("without an agent")
	agent.Again()
	p.joined(agent.Program)
	tr.goesOn("under a new agent")
	tr.requireUnbroken()
	require.Equal(t, "RUNNING", tr.sh("squeue --noheader -o %T -j "+id))

	p.powerOff(t, "v2")
	tr.Eventually("the second attempt", func() bool { return len(tr.starts()) == 4 })
	saved := tr.starts()[2].afterStep
	require.Positive(t, saved)
	require.ElementsMatch(t, []rankStart{
		{host: "v1", restartCount: "1", afterStep: saved},
		{host: "v3", restartCount: "1", afterStep: saved},
	}, tr.starts()[2:])
	tr.goesOn("on the spare")

	touch(t, tr.dir, "crash")
	tr.Eventually("the end of the job", func() bool { return tr.sh("squeue --noheader") == "" })
	require.Equal(t, "FAILED", tr.sh("sacct -nXP -o State -j "+id))
	require.Len(t, tr.starts(), 4, "a crash causes no further attempt")
	_, explanation, _ := tr.Muster("explain", id)
	require.Regexp(t, "v3.*task 1 of step 0 exited with code 1", explanation)
	require.Contains(t, explanation, "ValueError: the loss is not a number")
}
