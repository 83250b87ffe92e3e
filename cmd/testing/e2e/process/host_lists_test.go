package process

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestHostLists_ChangeExactlyTheListedHosts gives lists to cordon, uncordon and drain.
func TestHostLists_ChangeExactlyTheListedHosts(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, longLease...)
	for _, name := range []string{"gpu01", "gpu02", "big"} {
		agent, _ := startHost(t, c, name)
		c.joined(agent)
	}
	row := regexp.MustCompile(`(?m)^(big|gpu\d+) +(\w+)`)
	states := func() string {
		var all []string
		for _, cells := range row.FindAllStringSubmatch(c.must("hosts"), -1) {
			all = append(all, cells[1]+" "+cells[2])
		}
		slices.Sort(all)
		return strings.Join(all, ", ")
	}
	c.must("cordon", "gpu[01-02]")
	require.Equal(t, "big alive, gpu01 cordoned, gpu02 cordoned", states())
	c.must("drain", "gpu02,big")
	require.Equal(t, "big drained, gpu01 cordoned, gpu02 drained", states())
	c.must("uncordon", "big,gpu01")
	require.Equal(t, "big alive, gpu01 alive, gpu02 drained", states())
	c.must("cordon", "big gpu01\ngpu02")
	require.Equal(t, "big cordoned, gpu01 cordoned, gpu02 cordoned", states())
}

// TestHostLists_AreOneRequest takes three hosts through a maintenance, of which one is broken.
func TestHostLists_AreOneRequest(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	for _, name := range []string{"a", "b", "c"} {
		agent, _ := startHost(t, c, name, "--slots", "1")
		c.joined(agent)
	}
	c.must("cordon", "b", "--reason", "bad cable")
	c.must("drain", "a,b,c", "--by", "48h", "--backfill")
	require.Contains(t, c.must("hosts", "b"), "bad cable (by ")
	c.must("drain", "a,b,c", "--by", "48h", "--reason", "new driver")
	c.must("drain", "a,b,c")
	require.Regexp(t, `new driver \(by \S+\); cordoned: bad cable \(by `, c.must("hosts", "b"))
	require.Contains(t, c.must("sinfo", "-h", "-n", "b", "-o", "%E"), "bad cable; new driver")

	c.must("submit", "--name", "train", "--procs", "1:3", "--procs-per-host", "1", "--restart", "all",
		"--", "sh", "-c", "echo size $WORLD_SIZE; exec sleep 600")
	c.must("uncordon", "a,b,c")
	c.shows(`size 3`, "logs", "train/0")
	require.NotContains(t, c.must("logs", "train/0"), "size 1")
	require.NotContains(t, c.must("hosts"), "(by ")

	// With a request for each host, the first would take effect.
	pool := &peoplePool{Cluster: c}
	olga := pool.add(t, "olga", "--role", "operator")
	own, _ := startHost(t, c, "own", "--login", c.must("access", "add", "own", "--role", "host", "--team", "vision"))
	c.joined(own)
	olga.refused(t, "cannot open or close host a", "cordon", "own,a")
	require.NotContains(t, c.must("hosts"), "cordoned")
}
