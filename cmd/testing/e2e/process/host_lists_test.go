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
}
