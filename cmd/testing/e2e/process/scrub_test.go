package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/cmd/testing/rig"
)

// deployDir has the files that administrators install.
const deployDir = "../../../../deploy"

func (s *Server) metrics() map[string]float64 {
	s.t.Helper()
	all, err := rig.Metrics(s.t.Context(), "http://"+s.Address)
	require.NoError(s.t, err)
	return all
}

// follower returns a server that does not lead.
func (c *Cluster) follower() *Server {
	return c.Servers[(slices.Index(c.Servers, c.Leader())+1)%len(c.Servers)]
}

// requireAlert gives two scrapes of a server to the supplied alert rules. The alert must be silent
// for the first scrape, and fire once the second one has lasted for ten minutes.
func requireAlert(t *testing.T, alert string, before, after map[string]float64) {
	t.Run(alert, func(t *testing.T) {
		need.Command(t, "install prometheus", "promtool", "--version")
		test := fmt.Sprintf(`
rule_files: [%q]
tests:
- interval: 1m
  promql_expr_test:
  - {expr: 'count(ALERTS{alertname=%[2]q})', eval_time: 10m, exp_samples: []}
  - {expr: 'count(ALERTS{alertname=%[2]q, alertstate="firing"})', eval_time: 20m, exp_samples: [{labels: '{}', value: 1}]}
  input_series:
`, absolutePath(t, deployDir+"/monitoring/muster-alerts.yml"), alert)
		withoutLabels := regexp.MustCompile(`^muster_\w+$`)
		for name, value := range after {
			if withoutLabels.MatchString(name) {
				test += fmt.Sprintf("  - {series: '%s{job=\"muster\", instance=\"n\"}', values: %fx10 %fx10}\n", name, before[name], value)
			}
		}
		file := filepath.Join(t.TempDir(), "test.yml")
		require.NoError(t, os.WriteFile(file, []byte(test), 0o600))
		out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput()
		require.NoError(t, err, "%s", out)
	})
}

// TestScrub_RepairsTheFilesOfARunningServer: no request reads the damaged entry, so only the scrub
// can find it. The first scrub begins 15 s after the start.
func TestScrub_RepairsTheFilesOfARunningServer(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	c.patience = 2 * patience
	s := c.Servers[0]
	c.must("world", "create", "precious", "--procs", "2")
	// Each append copies the last page of the log, and might leave the damage behind in a free page.
	for i := range 8 {
		c.must("world", "create", fmt.Sprint("filler-", i), "--procs", "1", "--label", "large="+strings.Repeat("x", 3000))
	}
	sound := s.metrics()
	s.Signal(syscall.SIGSTOP) // or it could reuse a free page that is about to be spoiled
	spoil(t, filepath.Join(s.Dir, "raft.db"), "precious")
	s.Signal(syscall.SIGCONT)

	c.shows("has replaced damaged files from its memory", "alarm", "list")
	repaired := s.metrics()
	require.EqualValues(t, 1, repaired["muster_node_damage_found_total"])
	require.Greater(t, repaired["muster_node_scrub_age_seconds"], sound["muster_node_scrub_age_seconds"])
	requireAlert(t, "MusterDiskLosesData", sound, repaired)

	s.Kill()
	s.Start()
	c.must("world", "get", "precious", "--timeout", "1m")
}

// suppliedAutoRepair returns the variable with which the unit and the manifests enable repairs.
func suppliedAutoRepair(t *testing.T) string {
	var settings []string
	for file, pattern := range map[string]string{
		"systemd/muster-server.service": `(?m)^Environment=(\w+_REPAIR)=(\w+)$`,
		"container/compose.yaml":        `(?m)^ +(\w+_REPAIR): "(\w+)"$`,
		"kubernetes/servers.yaml":       `(?m)^ +- name: (\w+_REPAIR)\n +value: "(\w+)"$`,
	} {
		text, err := os.ReadFile(filepath.Join(deployDir, file))
		require.NoError(t, err)
		setting := regexp.MustCompile(pattern).FindStringSubmatch(string(text))
		require.NotNil(t, setting, file)
		settings = append(settings, setting[1]+"="+setting[2])
	}
	settings = slices.Compact(settings)
	require.Len(t, settings, 1)
	return settings[0]
}

// TestTruncatedLog_StopsAServerUntilItIsRepaired: an older raft.db has valid checksums, but lacks
// an entry that the server has acknowledged.
func TestTruncatedLog_StopsAServerUntilItIsRepaired(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	s := c.follower()
	sound := s.metrics()
	log := filepath.Join(s.Dir, "raft.db")
	require.Zero(t, s.Stop())
	older, err := os.ReadFile(log)
	require.NoError(t, err)
	s.Start()
	c.must("world", "create", "precious", "--procs", "2")
	c.RequireConverged()
	c.must("world", "create", "later", "--procs", "2") // the loss of only the last write would be a mere doubt
	c.RequireConverged()
	require.Zero(t, s.Stop())
	require.NoError(t, os.WriteFile(log, older, 0o600))

	const finding = `the log ends at index \d+, but it had reached \d+`
	check := Start(t, "check", append(s.Args(), "--check")...)
	require.Equal(t, 1, check.Ended())
	require.Regexp(t, finding, check.Log())
	s.Prefix = []string{"env", "MUSTER_AUTO_REPAIR=false"}
	s.Start()
	require.Equal(t, 1, s.Ended())
	require.Regexp(t, finding, s.Log()[s.from:])

	// The repair needs both other servers.
	other := c.Leader()
	other.Kill()
	s.Prefix = []string{"env", suppliedAutoRepair(t)}
	s.Start()
	c.awaitAlarm("its repair waits")
	requireAlert(t, "MusterFilesDamaged", sound, s.metrics())
	other.Start()
	c.must("cluster", "upgrade-check", "--timeout", "1m")
	c.RequireConverged()
	require.EqualValues(t, 2, s.metric("muster_state_worlds"))
}

// TestRollback_IsCountedByTheLeader: a follower's whole directory goes back in time, as after the
// restore of a virtual machine. Only the leader can know that.
func TestRollback_IsCountedByTheLeader(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--election-timeout", "4s") // a new leader would not know what the follower has acknowledged
	leader, s := c.Leader(), c.follower()
	older := filepath.Join(t.TempDir(), "older")
	require.Zero(t, s.Stop())
	require.NoError(t, exec.Command("cp", "-a", s.Dir, older).Run())
	s.Start()
	c.must("world", "create", "forgotten", "--procs", "2")
	c.RequireConverged()
	c.must("world", "create", "later", "--procs", "2") // the leader now has the acknowledgement of the first
	c.RequireConverged()
	sound := leader.metrics()
	s.Kill()
	s.Wipe()
	require.NoError(t, os.Rename(older, s.Dir))
	s.Start()

	c.shows("node "+s.Name+" had acknowledged log entry", "alarm", "list")
	require.EqualValues(t, 1, leader.metric("muster_raft_follower_rollbacks_total"))
	requireAlert(t, "MusterDiskLosesData", sound, leader.metrics())
	c.RequireConverged()
}
