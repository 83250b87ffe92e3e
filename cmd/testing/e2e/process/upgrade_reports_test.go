package process

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestUpgrade_NewFieldsInTheLog: a new leader logs fields that an old follower does not know, from
// the reports of a new agent and from its own posts. Rules of version 1 must ignore them all.
func TestUpgrade_NewFieldsInTheLog(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := clusterOfVersion1(t)
	leader := c.Leader()
	for _, s := range c.Servers {
		if s != leader {
			c.restartWith(s, Binary(t))
		}
	}
	c.succeeds("cluster", "transfer-leader")
	agent := startInstalledAgent(t, c, Binary(t), "new")
	var posts atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if posts.Add(1); q.URL.Path == "/refuses" {
			w.WriteHeader(http.StatusBadRequest)
		} else {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer receiver.Close()

	c.succeeds("world", "create", "warned", "--procs", "2", "--hang-after", "1s", "--notify", receiver.URL+"/refuses", "--",
		"sh", "-c", `test $RANK = 0 && echo "3 12" >$MUSTER_PROGRESS; exec sleep 600`)
	c.Eventually("both warnings, and refused posts", func() bool {
		return strings.Contains(agent.Log(), "unreadable progress file") && strings.Contains(agent.Log(), "no step") && posts.Load() > 3
	})
	c.succeeds("world", "update", "warned", "--", "sh", "-c", "exit 0")
	c.wait(t, 0, "warned", "completed")
	require.NotContains(t, c.history("warned"), "stalled")

	c.succeeds("world", "create", "forgotten", "--procs", "1", "--restart", "rank", "--backoff", "10ms", "--notify", receiver.URL, "--",
		"sh", "-c", "test $MUSTER_ATTEMPT = 2")
	c.wait(t, 0, "forgotten", "completed")
	c.succeeds("world", "delete", "forgotten")
	c.RequireConverged()
	require.EqualValues(t, 1, c.rulesInForce())
}
