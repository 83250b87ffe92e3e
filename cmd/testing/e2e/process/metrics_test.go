package process

import (
	"testing"

	"muster/cmd/testing/need"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
)

func TestMetrics_OfJobsAndHosts(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	host, _ := startHost(t, c, "a", "--devices", "g0,g1")
	defer host.Stop()
	c.create(t, "w", 2, `test $MUSTER_ATTEMPT = 2 && echo 7 >$MUSTER_PROGRESS && exec sleep 1000`, "--devices", "1", "--restart", "all")
	c.create(t, "waits", 4, "true")
	for series, want := range map[string]float64{
		`muster_world_state{state="live",team="",world="w"}`: 1, `muster_world_ranks{state="healthy",world="w"}`: 2,
		`muster_world_attempts_total{world="w"}`: 2, `muster_world_step{world="w"}`: 7,
		`muster_host_up{host="a"}`: 1, `muster_host_slots{host="a"}`: 2, `muster_host_ranks{host="a"}`: 2,
		`muster_host_used_devices{host="a"}`: 2, `muster_host_keepers{host="a"}`: 2,
		`muster_state_hosts{state="open"}`: 1, `muster_state_slots{use="used"}`: 2, `muster_state_waiting_worlds`: 1,
	} {
		c.Eventually(series, func() bool {
			all, _ := rig.Metrics(t.Context(), "http://"+c.Leader().Address)
			return all[series] == want
		})
	}
	c.allNodes("figures of the disk", func(n *musterv1.NodeStatus) bool { return min(n.DiskFreeBytes, n.LogWriteP99Ns, n.StartedUnixMs) > 0 })
}
