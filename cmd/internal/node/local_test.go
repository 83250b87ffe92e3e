package node

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// TestLocal_OtherPorts: a cluster of `muster dev --data-dir` keeps its worlds when its ports
// change.
func TestLocal_OtherPorts(t *testing.T) {
	need.RealTime(t)
	dir, keys := t.TempDir(), tlsconf.NewKeyring(tlsconf.NewSecret())
	for _, world := range []string{"first", "second"} {
		local, err := StartLocal(3, 0, dir, Config{Keys: keys})
		require.NoError(t, err)
		defer local.Close()
		c, err := client.New(client.Config{Servers: local.Addresses, Keys: keys})
		require.NoError(t, err)
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = c.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1}})
		require.NoError(t, err)
		view, err := c.Cluster().View(ctx, &musterv1.ViewRequest{})
		require.NoError(t, err)
		require.Equal(t, "first", view.GetWorlds()[0].GetWorld())
		local.Close()
	}
}
