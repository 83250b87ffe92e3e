package process

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// These tests change single tasks of waiting arrays. Each has its own host with four GPUs.

const sleepingScript = "#!/bin/sh\nexec sleep 600"

func TestWaitingArray_ReleasedTasksAreNotListedAsHeld(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	u.sh("muster submit --name sweep --array 0-9%1 --hold --time 1h -- sleep 600 && muster release sweep-3 sweep-4 sweep-5")
	u.awaitOutput(`sweep \(7 tasks\) .* is held.*\n.*sweep \(2 tasks\) .* about .* runs at most 1 task at once`, "muster queue")

	u.sh("muster submit --name next --array 0-9 --hold --after sweep -- true && muster release next-3 next-4")
	u.awaitOutput(`next \(8 tasks\) .* is held.*\n.*next \(2 tasks\) .* waits for other jobs`, "muster queue next")
}

func TestWaitingArray_ARefusedTimeLimitChangesNoTask(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	array := u.sbatch("--hold -a 0-9 -t 60", sleepingScript)
	u.sh("scontrol update TimeLimit=10 JobId=" + array + "_5")
	const limits = "squeue -h -Si -o %K=%l"

	code, _, errs := u.try("scontrol update TimeLimit=-20 JobId=" + array)
	require.Equal(t, 1, code)
	require.Contains(t, errs, "would not be positive")
	require.Equal(t, "0-4,6-9=1:00:00\n5=10:00", u.sh(limits))

	u.sh("scontrol update TimeLimit=-5 JobId=" + array)
	require.Equal(t, "0-4,6-9=55:00\n5=5:00", u.sh(limits))
}

func TestWaitingArray_KeepsItsTurnWhenATaskIsReleased(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	const submit = "muster submit --gpus 4 --no-torchrun --time 1h "
	u.sh(submit + "--name first -- sleep 600 && muster world wait first --for live")
	u.sh(submit + "--name sweep --array 0-3 -- sleep 600 && " + submit + "--name later -- sleep 600")
	u.sh("muster hold sweep-0 && muster release sweep-0 && muster cancel first")
	u.awaitOutput("^sweep\n$", "squeue -h -t R -o %j")
}

func TestWaitingArray_ANamedTaskPassesNoEarlierOne(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	first := u.sbatch("--hold", sleepingScript)
	array := u.sbatch("-a 0-5 --gres gpu:2 -d afterany:"+first, sleepingScript)
	u.sh("scontrol hold " + array + "_4 && scontrol release " + array + "_4 && scancel " + first)
	u.awaitOutput("^0\n1\n$", "squeue -h -t R -Si -o %K")
}

func TestWaitingArray_ABeginTimeSparesRunningTasks(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	array := u.sbatch("-a 0-2 --gres gpu:4 --requeue", "#!/bin/sh\necho run $SLURM_ARRAY_TASK_ID >>runs\nexec sleep 600")
	u.awaitText("runs", "run 0\n")
	u.sh("scontrol update StartTime=now+1day JobId=" + array + " && scontrol requeue " + array + "_0")
	u.awaitText("runs", "run 0\nrun 0\n")
	u.awaitOutput("^1-2 BeginTime\n$", "squeue -h -t PD -o '%K %r'")
}
