package process

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestTTL_CountsWhileServersAreDown: with real servers, which lose their clocks.
func TestTTL_CountsWhileServersAreDown(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const ttl = 4 * time.Second
	c := New(t)
	token := c.must("access", "add", "guest", "--role", "operator", "--lasting", "--ttl", ttl.String())
	ended := time.After(ttl + 10*time.Millisecond)
	for _, s := range c.Servers {
		s.Kill()
	}
	<-ended // the calendar itself is under test
	c.startAll()
	guest, err := client.New(client.Config{Servers: strings.Split(c.Addresses(), ","), Token: token})
	require.NoError(t, err)
	defer guest.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = guest.Cluster().View(ctx, &musterv1.ViewRequest{})
	require.ErrorContains(t, err, "the access of guest has expired")
}
