package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestUsage_LacksWhatOlderRulesLack(t *testing.T) {
	usage := &musterv1.HostUsage{Worlds: []*musterv1.HostUsage_World{{World: "w", Hangs: []*musterv1.HostUsage_Hang{{Order: 7}}}}}
	require.Empty(t, usageUnder(0, usage).Worlds[0].Hangs)
	require.Empty(t, usageUnder(2, usage).Worlds[0].Hangs)
	require.Len(t, usageUnder(3, usage).Worlds[0].Hangs, 1)

	usage.Pulls, usage.NoImages = []*musterv1.HostUsage_Pull{{World: "w"}}, "install nsenter"
	require.Empty(t, usageUnder(3, usage).Pulls)
	require.Empty(t, usageUnder(3, usage).NoImages)
	require.Len(t, usageUnder(4, usage).Pulls, 1)
}
