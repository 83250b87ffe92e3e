package admin

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestSplitDrained_OnlyAWorldWithHostsHasMoved(t *testing.T) {
	worlds := map[string]*musterv1.WorldView{
		"live":    {Condition: &musterv1.Condition{Status: musterv1.Status_STATUS_LIVE}},
		"pending": {Condition: &musterv1.Condition{Status: musterv1.Status_STATUS_PENDING}},
		"ended":   {Condition: &musterv1.Condition{Status: musterv1.Status_STATUS_STOPPED}},
	}
	stopped, moved, requeued := splitDrained([]string{"live", "pending", "ended", "forgotten"}, worlds)
	require.Equal(t, []string{"ended", "forgotten"}, stopped)
	require.Equal(t, []string{"live"}, moved)
	require.Equal(t, []string{"pending"}, requeued)
}
