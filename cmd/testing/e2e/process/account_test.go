package process

import (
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
	c.create(t, "w", 1, `
		report() { echo "$1" >$MUSTER_PROGRESS; sleep $2; }
		report 1 1.5
		if [ -e $DIR/crashed ]; then report 5 0; exit; fi
		report "2 save" 0.7; report 3 0.7; touch $DIR/crashed; exit 1`,
		"--restart", "all")
	c.wait(t, 0, "w", "completed")
	require.Regexp(t, `\ntime: \S+, of which \d+ % productive; .*% repeated after 1 restart`, c.must("explain", "w"))
	listed := c.must("jobs", "w", "--since", "1h", "-o", "json")
	for _, part := range []string{"productiveMs", "savingMs", "startingMs", "repeatedMs", "stuckMs"} {
		require.Regexp(t, `"`+part+`": +"?[1-9]`, listed)
	}
}
