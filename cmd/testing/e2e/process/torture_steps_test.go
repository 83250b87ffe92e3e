package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/workload"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Jobs of sbatch run one after the other while the faults strike. Each has two hosts, and a script
// that runs numbered steps. A step passes numbered lines to both tasks, which repeat them.
//
// A line begins with its attempt, since an attempt on a lost host may still append to the file of
// the next one. The script also notes the exit code of each step, in a file that no attempt
// truncates. It goes on whatever that code is, and no task fails by itself. So another code than 0
// shows that a script has outlived the loss of a node.

const (
	// batchSubmitters is the number of batch jobs at a time.
	batchSubmitters = 2
	batchTasks      = 2
	linesOfStep     = 20
	// batchMark is a variable that all processes of batch jobs inherit.
	batchMark = "TORTURE_BATCH=1"
	// drainFile makes each script end after its present step.
	drainFile = "drain"
)

// stepsScript leaves processes in the background, which must end with the step or the job. Its
// priority keeps the workload from starving it.
var stepsScript = fmt.Sprintf(`#!/bin/sh
#SBATCH --nodes %d --output %%j.out --export PATH,%s
#MUSTER --priority 2
attempt=$((SLURM_RESTART_COUNT + 1))
sleep 1000 &
for step in $(seq 8); do
	seq -f "attempt $attempt step $step line %%g" %d | srun sh -c '
		sleep 1000 >/dev/null 2>&1 &
		while read -r line; do
			echo "$line task $SLURM_PROCID"
			case $line in *0) sleep 0.5 ;; esac
		done'
	echo "$attempt $step $?" >>$SLURM_JOB_ID.steps
	[ ! -e %s ] || break
done
`, batchTasks, batchMark, linesOfStep, drainFile)

// batches submits and checks the batch jobs of a site.
type batches struct {
	*site
	dir        string
	submitting sync.WaitGroup
	isDraining atomic.Bool
	completed  atomic.Int32
	// waiting ends when the jobs have had their time.
	waiting context.Context
	giveUp  context.CancelFunc
}

func (s *site) startBatches() *batches {
	b := &batches{site: s, dir: filepath.Join(isolatedDir, "batches")}
	b.waiting, b.giveUp = context.WithCancel(s.t.Context())
	require.NoError(s.t, errors.Join(os.Mkdir(b.dir, 0o700), os.Chmod(b.dir, 0o777))) // scripts run as another user
	require.NoError(s.t, os.WriteFile(filepath.Join(b.dir, "steps.sh"), []byte(stepsScript), 0o644))
	s.t.Cleanup(b.submitting.Wait)
	for range batchSubmitters {
		b.submitting.Go(func() {
			for goesOn := true; goesOn; {
				goesOn = b.runJob() && !b.isDraining.Load()
			}
		})
	}
	return b
}

// drain is called when the faults have ended. The last jobs then end while the workload settles.
func (b *batches) drain() {
	b.isDraining.Store(true)
	require.NoError(b.t, os.WriteFile(filepath.Join(b.dir, drainFile), nil, 0o644))
}

// finish waits for the last jobs.
func (b *batches) finish() {
	defer time.AfterFunc(tortureProgress, b.giveUp).Stop()
	b.submitting.Wait()
	b.t.Logf("%d batch jobs have completed", b.completed.Load())
}

// runJob submits a job, and checks it. It reports whether the job has completed.
func (b *batches) runJob() bool {
	code, out, errs := b.Muster("sbatch", "--parsable", "--timeout", "50s", "--chdir", b.dir, filepath.Join(b.dir, "steps.sh"))
	number, err := strconv.ParseUint(strings.TrimSpace(out), 10, 64)
	if !assert.Zero(b.t, code, errs) || !assert.NoError(b.t, err) {
		return false
	}
	job := fmt.Sprint("steps-", number)
	b.record.Notef(job, "submitted by sbatch")
	view, err := b.client.Cluster().WaitWorld(b.waiting, job, number, client.UntilEnded)
	b.checkExitCodes(job, number)
	if status := view.GetCondition(); status.GetStatus() != musterv1.Status_STATUS_COMPLETED {
		b.failf(workload.Progress, job, "has not completed: {%v}, %v; its file has:\n%s", status, err, b.read(number, ".out"))
		return false
	}
	b.checkLines(job, number, int(view.Attempt))
	b.completed.Add(1)
	if view.Attempt > 1 {
		b.record.Reach("a batch job has run again", job)
	}
	return true
}

func (b *batches) checkExitCodes(job string, number uint64) {
	for line := range strings.Lines(b.read(number, ".steps")) {
		if !strings.HasSuffix(line, " 0\n") {
			b.failf(workload.Outcome, job, "has gone on after a failed step; its attempt, number and code are %s", line)
		}
	}
}

// checkLines checks that the file has each line of the last attempt exactly once.
func (b *batches) checkLines(job string, number uint64, attempt int) {
	var want []string
	step := 0
	for line := range strings.Lines(b.read(number, ".steps")) {
		if !strings.HasPrefix(line, fmt.Sprint(attempt, " ")) {
			continue
		}
		step++
		for i := range linesOfStep * batchTasks {
			want = append(want, fmt.Sprintf("attempt %d step %d line %d task %d\n", attempt, step, i/batchTasks+1, i%batchTasks))
		}
	}
	text := b.read(number, ".out")
	isOfOtherAttempt := func(line string) bool { return !strings.Contains(line, fmt.Sprintf("attempt %d ", attempt)) }
	got := slices.DeleteFunc(slices.Sorted(strings.Lines(text)), isOfOtherAttempt)
	slices.Sort(want)
	if step == 0 || !slices.Equal(want, got) {
		b.failf(workload.Once, job, "has ended %d steps in attempt %d, but its file has:\n%s", step, attempt, text)
	}
}

func (b *batches) read(number uint64, suffix string) string {
	text, _ := os.ReadFile(filepath.Join(b.dir, fmt.Sprint(number, suffix))) // the script may never have run
	return string(text)
}

// failf reports a violation, whose timeline shows the faults of all hosts.
func (b *batches) failf(check workload.Check, job, format string, args ...any) {
	subjects := []string{job}
	for _, h := range b.hosts {
		subjects = append(subjects, h.Name)
	}
	b.record.Failf(check, time.Now(), subjects, "%s %s", job, fmt.Sprintf(format, args...))
}

// isOfBatchJob reports whether a process is a node, a script or a task, or descends from one.
func isOfBatchJob(pid int) bool {
	variables, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid)) // it may have ended
	return slices.Contains(strings.Split(string(variables), "\x00"), batchMark)
}
