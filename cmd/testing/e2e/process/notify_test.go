package process

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestRun_Notify: the cluster of a job lives until a slow receiver has got the end of the job.
func TestRun_Notify(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, nodes := range map[string]int{"one node": 1, "three heads": 3} {
		t.Run(name, func(t *testing.T) {
			var mu sync.Mutex
			last := ""
			receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
				time.Sleep(700 * time.Millisecond) // longer than a head serves after the job without receivers
				var post struct{ Events []struct{ Status string } }
				if err := json.NewDecoder(q.Body).Decode(&post); err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				for _, e := range post.Events {
					last = e.Status
				}
			}))
			defer receiver.Close()
			for _, p := range newSlurmJob(t, nodes, "--notify", receiver.URL).startAll("exit 3") {
				require.Equal(t, 3, p.Ended(), p.Log())
				require.NotContains(t, p.Log(), "--notify")
			}
			mu.Lock()
			defer mu.Unlock()
			require.Equal(t, "STATUS_FAILED", last)
		})
	}
}
