package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// A program saves, crashes, and repeats its steps. Each part reaches the output of explain.
func TestAccount_OfAProgramThatSavesAndCrashes(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	host, _ := startHost(t, c, "a")
	defer host.Stop()
	dir := c.create(t, "w", 1, `
		report() { echo "$*" >$MUSTER_PROGRESS; until [ -e $DIR/seen$1 ]; do sleep 0.05; done; }
		if [ -e $DIR/crashed ]; then report 2; echo 9 >$MUSTER_PROGRESS; exit; fi
		report 1; report 3 save; report 4; touch $DIR/crashed; exit 1`,
		"--restart", "all", "--report-interval", "200ms")
	for _, step := range []string{"1", "3", "4", "2"} {
		c.shows("step "+step, "jobs")
		require.NoError(t, os.WriteFile(filepath.Join(dir, "seen"+step), nil, 0o644))
	}
	c.wait(t, 0, "w", "completed")
	require.Regexp(t, `\ntime: \S+, of which \d+ % productive; .*% repeated after 1 restart`, c.must("explain", "w"))
	listed := c.must("jobs", "w", "--since", "1h", "-o", "json")
	for _, part := range []string{"productiveMs", "savingMs", "startingMs", "repeatedMs", "stuckMs"} {
		require.Regexp(t, `"`+part+`": +"?[1-9]`, listed)
	}
}
