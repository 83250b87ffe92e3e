package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// twoRoles notes the attempts of each role. The trainer fails at SIGUSR1, and completes at SIGUSR2.
const twoRoles = `
on-failure: restart-job
primary: trainer
command: |
  trap 'exit 1' USR1; trap 'exit 0' USR2
  echo $MUSTER_ATTEMPT >>$DIR/$MUSTER_ROLE
  for i in $(seq 3000); do sleep 0.2; done
roles:
  trainer: {}
  worker: {after: {trainer: live}}
`

func wordsIn(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name)) // the program may not have written it yet
	return strings.Join(strings.Fields(string(text)), " ")
}

// TestUpgrade_JobsKeepTheirRules: no program of a job restarts during the upgrade. Afterwards the
// job restarts as under the release, while the same file gives a new job the new rules.
func TestUpgrade_JobsKeepTheirRules(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), releasedCluster(t)
	if c.rulesInForce() != 2 {
		t.Skip("it needs a release of version 2: make test-upgrade FROM=v1.1.0")
	}
	agent := startInstalledAgent(t, c, old, "machine-a", "--slots", "5")
	dirs := map[string]string{"before": t.TempDir(), "after": t.TempDir()}
	submit := func(name string) {
		file := filepath.Join(dirs[name], "job.yaml")
		require.NoError(t, os.WriteFile(file, []byte(twoRoles), 0o600))
		printed(t, exec.Command(old, "submit", "--servers", c.Addresses(), "-f", file, "--name", name, "--env", "DIR="+dirs[name]))
	}
	ran := func(name, attempts string) {
		c.Eventually(name+" with the attempts "+attempts, func() bool {
			return wordsIn(dirs[name], "trainer") == attempts && wordsIn(dirs[name], "worker") == attempts
		})
		c.awaitSession(name + "-trainer-0")
	}
	submit("before")
	c.succeeds("submit", "--name", "report", "--after", "before", "--", "true")
	ran("before", "1")
	c.roll(Binary(t))
	c.beginNewRules()
	agent.reload(Binary(t))
	submit("after")
	for name, attempts := range map[string]string{"before": "1 1", "after": "1 2"} {
		ran(name, "1")
		c.succeeds("world", "signal", name+"-trainer-0", "USR1")
		ran(name, attempts)
		c.succeeds("world", "signal", name+"-trainer-0", "USR2")
		c.succeeds("job", "wait", name, "--timeout", "30s")
	}
	c.succeeds("job", "wait", "report", "--timeout", "30s")
	c.RequireConverged()
}

func TestJob_IsRequeuedOrGivenUp(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, dir := New(t), t.TempDir()
	startHost(t, c, "a")
	c.succeeds("submit", "--name", "long", "--time", "1s", "--requeue-at-limit", "2", "--", "sleep", "600")
	c.succeeds("submit", "--name", "typo", "--array", "0-999%1", "--max-failed", "2", "--env", "DIR="+dir,
		"--", "sh", "-c", "echo $MUSTER_ARRAY_INDEX >>$DIR/ran; exit 1")
	c.succeeds("cluster", "transfer-leader")
	require.Contains(t, c.wait(t, 1, "long", "completed"), "reached its time limit")
	require.Contains(t, c.history("long"), "it is requeued (2 of 2)")
	c.shows("gave up after 2 of 1,?000 tasks failed", "job", "get", "typo")
	require.Equal(t, "0 1", wordsIn(dir, "ran"))
	c.RequireConverged()
}
