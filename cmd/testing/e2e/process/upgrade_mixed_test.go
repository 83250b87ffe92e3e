package process

import (
	"testing"

	"muster/cmd/testing/need"
)

// One server is new. Each of the three leads in turn, and is killed. So old and new servers must
// elect each other, and form a majority together.
func TestUpgrade_OldAndNewServersElectEachOther(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := releasedCluster(t)
	c.restartWith(c.Servers[0], Binary(t))
	for _, s := range c.Servers {
		if c.Leader() != s {
			c.succeeds("cluster", "transfer-leader", s.Name)
		}
		c.must("world", "create", "by-"+s.Name, "--procs", "1", "--timeout", "30s")
		s.Kill()
		c.must("world", "create", "without-"+s.Name, "--procs", "1", "--timeout", "30s")
		s.Start()
		c.succeeds("cluster", "upgrade-check", "--timeout", "30s")
		c.RequireConverged()
	}
	for _, s := range c.Servers {
		c.must("world", "get", "by-"+s.Name)
		c.must("world", "get", "without-"+s.Name)
	}
}
