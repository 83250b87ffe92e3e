package process

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
	"muster/cmd/testing/rig"
)

func (r gpuRig) awaitMetric(series string, want float64) {
	r.t.Helper()
	r.Eventually(series, func() bool {
		all, _ := rig.Metrics(r.t.Context(), "http://"+r.Leader().Address)
		return all[series] == want
	})
}

// TestGPUUse follows a busy task, an idle one and one without values through a change of leader.
func TestGPUUse(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	gpus := fakegpu.New(t, 3)
	gpus.Set(0, "utilization.gpu", "90")
	gpus.Set(0, "memory.used", "61440")
	gpus.Set(2, "utilization.gpu", "[N/A]")
	r := newGPURig(New(t), gpus, "--user", ownUser, "--avoid-busy-gpus=false") // the memory is in use before the job starts
	defer r.agent.Stop()
	ann := (&peoplePool{Cluster: r.Cluster, public: r.dir}).add(t, "ann", "--role", "operator")
	ann.must(t, "submit", "--name", "a", "--array", "0-2", "--gpus", "1", "--restart", "all", "--", "sleep", "1000")
	r.shows(`GPU-BUSY +GPU-MEMORY\na-0 .* 90% +60G/80G\na-1 .* 0% .*\na-2 .* - +\w+/80G\n`, "ps", "a")
	r.shows(`OWNER +GPU-BUSY +GPU-MEMORY\n.* ann +90% `, "ps", "a-0")
	r.shows(`LOST-SLOT-HOURS +GPU-BUSY\nvision +ann .* \d+%\n`, "usage")
	r.awaitMetric(`muster_world_gpu_busy_ratio{world="a-0"}`, 0.9)

	r.succeeds("cluster", "transfer-leader")
	r.refuses("from 1s to 365d", "team", "set", "vision", "--stop-idle-after", "0")
	require.Regexp(t, `STOP-IDLE-AFTER\n.* 2s\n`, r.succeeds("team", "set", "vision", "--stop-idle-after", "2s"))
	r.shows(`(?s)Stopped.*its GPUs were idle for 2s`, "explain", "a-1")
	r.shows(`2 run, 1 stopped`, "jobs", "--all")
	require.NotContains(t, r.succeeds("team", "set", "vision", "--stop-idle-after", "none"), "IDLE")
}

func TestGPUFault_ReachesMetricsAndWebhooks(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	var fault, drain atomic.Bool
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
		body, _ := io.ReadAll(q.Body)
		fault.CompareAndSwap(false, strings.Contains(string(body), `\nhost gpu01 has GPU 1 out: Xid 48`))
		drain.CompareAndSwap(false, strings.Contains(string(body), "KIND_SCHEDULING") && strings.Contains(string(body), "4h0m0s"))
	}))
	defer receiver.Close()
	r := newGPURig(OneServer(t), fakegpu.New(t, 2))
	r.succeeds("cluster", "set", "notify-allow=127.0.0.1", "notify="+receiver.URL)
	r.gpus.Xid(1, 48)
	r.awaitMetric(`muster_host_gpu_out{gpu="1",host="gpu01",reason="fault"}`, 1)
	r.awaitMetric(`muster_state_gpus_out`, 1)
	r.Eventually("a post of the fault", fault.Load)
	r.succeeds("drain", "gpu01", "--by", "4h")
	r.Eventually("a post of the plan", drain.Load)
}
