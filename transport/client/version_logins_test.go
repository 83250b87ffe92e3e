package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestDropUnasked_LoginsUnderOlderRules(t *testing.T) {
	for rules, kept := range map[uint32]int{4: 0, 5: 1} {
		logins := []*musterv1.ImageLogin{{Image: "train"}}
		world, job := &musterv1.UpsertWorldRequest{ImageLogins: logins}, &musterv1.ChangeJobRequest{ImageLogins: logins}
		require.Equal(t, kept == 0, dropUnasked(world, rules))
		require.Equal(t, kept == 0, dropUnasked(job, rules))
		require.Len(t, world.ImageLogins, kept)
		require.Len(t, job.ImageLogins, kept)
	}
}
