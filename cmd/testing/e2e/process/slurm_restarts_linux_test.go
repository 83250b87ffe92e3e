package process

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// slurmStates returns the state of a job in squeue, sacct and scontrol.
func (u *batchUser) slurmStates(name string) string {
	u.t.Helper()
	return u.sh(allocationPrelude + fmt.Sprintf(`job=$(id %s)
echo $(squeue -h -t all -j $job -o %%T) $(sacct -nXP -j $job -o State) $(scontrol show job $job | grep -o 'JobState=[A-Z]*')`, name))
}

// TestSlurmStates_OfARestartingJob: `scancel -t pending` must not cancel a job whose ranks still
// run.
func TestSlurmStates_OfARestartingJob(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	subtests := batchPoolOn(t, OneServer(t, longLease...), 1).sideBySide(t)
	defer subtests.wait()
	// Rank 1 fails once rank 0 runs. Rank 0 outlasts SIGTERM, and runs until the file "end" exists.
	const ranks = `#!/bin/sh
if [ $RANK = 1 ]; then until [ -e runs ]; do sleep 0.05; done; exit 3; fi
trap 'echo stopping >signal' TERM; touch runs; until [ -e end ]; do sleep 0.05; done`
	submit := func(u *batchUser, name, restart string) {
		u.write("ranks", ranks)
		u.t.Cleanup(func() { u.write("end", "") })
		u.must("submit", "--name", name, "--procs", "2", "--cwd", u.dir, "--restart", restart, "--backoff", "1h-1h", "--grace", "10m",
			"--", "./ranks")
		u.shows(`Status: +Restarting`, "world", "get", name)
	}

	subtests.run("one rank restarts", func(t *testing.T, u *batchUser) {
		submit(u, "one", "rank")
		require.Equal(t, "RUNNING RUNNING JobState=RUNNING", u.slurmStates("one"))
		u.sh("scancel -t pending -n one")
		require.Regexp(t, `Status: +Restarting`, u.must("world", "get", "one"))
	})
	subtests.run("all ranks restart", func(t *testing.T, u *batchUser) {
		submit(u, "every", "all")
		u.awaitText("signal", "stopping")
		require.Equal(t, "COMPLETING COMPLETING JobState=COMPLETING", u.slurmStates("every"))
		u.sh("scancel -t pending -n every")
		require.Regexp(t, `Status: +Restarting`, u.must("world", "get", "every"))

		u.write("end", "")
		u.Eventually("the pause", func() bool { return u.slurmStates("every") == "PENDING PENDING JobState=PENDING" })
		u.sh("scancel -t pending -n every")
		require.Equal(t, "CANCELLED|0:0", u.sh(allocationPrelude+"ended every"))
	})
}
