package admin

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestDescribeMissedHosts(t *testing.T) {
	const alive, lost = musterv1.Health_HEALTH_ALIVE, musterv1.Health_HEALTH_EXPIRED
	present, earlier := fsm.DefaultSettings(), fsm.DefaultSettings().Timeouts
	earlier.LeaseNs--
	warnings := describeMissedHosts(hostSettings, []*musterv1.HostView{
		{Name: "new", Health: alive, Timeouts: present.Timeouts, FollowsSettings: true},
		{Name: "early", Health: alive, Timeouts: earlier, FollowsSettings: true},
		{Name: "silent", Health: alive, Timeouts: present.Timeouts},
		{Name: "lost", Health: lost, Timeouts: earlier},
	}, present)
	require.Len(t, warnings, 3)
	require.Contains(t, warnings[0], "lease has not reached 1 host (early)")
	require.Contains(t, warnings[1], "orphan-stop has not reached 2 hosts (lost, silent)")
	require.Contains(t, warnings[2], "orphan-timeout has not reached 2 hosts (lost, silent)")
}
