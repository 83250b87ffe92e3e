package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// TestFeatures_OutlastALeaderChange: each hello declares them again, also that of a busy host.
func TestFeatures_OutlastALeaderChange(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		old, capable := NewAgent().Join(t, c, "a"), NewAgent()
		capable.Offer.Features = []string{"fencing"}
		capable.Join(t, c, "b")
		needy := func(u *musterv1.UpsertWorldRequest) { u.Spec.Needs = []string{"fencing"} }
		c.LiveGang(t, c.Client(), "before", 1, 1, needy)

		c.Kill(c.Leader())
		time.Sleep(5 * time.Second)
		c.LiveGang(t, c.Client(), "after", 1, 1, needy)
		spawned, _ := old.Counts()
		require.Empty(t, spawned)
	})
}
