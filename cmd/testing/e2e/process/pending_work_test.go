package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// pendingWork is an archive that v1.1.0 (rules 2) has written, with a secret and a data directory.
// Its cluster never had a host, so this work still waits:
//
//	muster submit --name before --export NONE --cwd / -f FILE   # the file is twoRoles
//	muster submit --name report --export NONE --cwd / --after before -- true
//	muster world create hog --procs 1 --grace 24h --cwd / -- sh -c SCRIPT   # the script is ignoresStops
const pendingWork = "testdata/pending/fdcbaa64.tar.gz"

// twoRoles notes the attempts of each role below the DIR of its agent. The trainer fails at
// SIGUSR1, and completes at SIGUSR2.
const twoRoles = `
on-failure: restart-job
primary: trainer
command: |
  trap 'exit 1' USR1; trap 'exit 0' USR2
  echo $MUSTER_ATTEMPT >>$DIR/$MUSTER_JOB-$MUSTER_ROLE
  for i in $(seq 3000); do sleep 0.2; done
roles:
  trainer: {}
  worker: {after: {trainer: live}}
`

// TestFormats_WorkKeepsItsRules: newer rules do not change how stored jobs and settings behave.
func TestFormats_WorkKeepsItsRules(t *testing.T) {
	need.RealTime(t)
	dir := t.TempDir()
	tar(t, "-xzf", pendingWork, "-C", dir)
	t.Setenv("MUSTER_SECRET_FILE", filepath.Join(dir, "secret"))
	t.Setenv("DIR", dir)
	c, _ := archived(t, dir, "boltdb")
	c.awaitNewRules()
	agent, _ := startHost(t, c, "a", "--slots", "6")
	c.joined(agent)
	t.Run("restarts of a job", func(t *testing.T) { requireJobKeepsItsRules(t, c.in(t), dir) })
	t.Run("max-grace", func(t *testing.T) { requireNoGraceIsCutUntilMaxGraceIsSet(t, c.in(t)) })
	require.Zero(t, agent.Stop())
}

// The stored job counts its attempts from 1 again after a restart, as under its release. The same
// file gives a new job the new rules.
func requireJobKeepsItsRules(t *testing.T, c *Cluster, dir string) {
	file := filepath.Join(dir, "job.yaml")
	require.NoError(t, os.WriteFile(file, []byte(twoRoles), 0o600))
	c.succeeds("submit", "--name", "after", "-f", file)
	ran := func(job, attempts string) {
		c.Eventually(job+" with the attempts "+attempts, func() bool {
			return wordsIn(dir, job+"-trainer") == attempts && wordsIn(dir, job+"-worker") == attempts
		})
		c.awaitSession(job + "-trainer-0")
	}
	for job, attempts := range map[string]string{"before": "1 1", "after": "1 2"} {
		ran(job, "1")
		c.succeeds("world", "signal", job+"-trainer-0", "USR1")
		ran(job, attempts)
		c.succeeds("world", "signal", job+"-trainer-0", "USR2")
		c.succeeds("job", "wait", job, "--timeout", "30s")
	}
	c.succeeds("job", "wait", "report", "--timeout", "30s")
}

// The release had no max-grace, so its cluster does not get the default of a new one.
func requireNoGraceIsCutUntilMaxGraceIsSet(t *testing.T, c *Cluster) {
	c.shows("muster cluster set max-grace=15m", "status")
	require.NotContains(t, c.succeeds("status"), "flags differ")
	c.overrun("hog")
	require.NotContains(t, c.succeeds("explain", "hog"), graceIsCut)

	c.succeeds("cluster", "set", "max-grace=1s")
	c.shows(`Status:\s+Failed`, "world", "get", "hog")
	require.NotContains(t, c.succeeds("status"), "max-grace")
}
