package compat

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
)

var (
	// enumerations are the labels whose values are words of Muster, by which queries select.
	enumerations = []string{"cause", "copies", "limit", "phase", "reason", "resource", "role", "state", "suffrage", "use"}
	// standardMetrics stand for the collectors of the client library, which owns their names.
	standardMetrics = []string{"go_goroutines", "go_gc_heap_live_bytes", "process_cpu_seconds_total"}
	// lateMetrics appear only after reports of hosts, so the guard waits for them.
	lateMetrics = []string{
		"muster_state_straggler_ratio gauge", "muster_world_memory_bytes gauge", "muster_world_gpu_busy_ratio gauge",
		"muster_host_drain_in_seconds gauge", `muster_host_gpu_out{reason="fault"}`, `muster_host_gpu_out{reason="cordon"}`,
		"muster_state_slow_rank_cost_ratio gauge", "muster_job_trouble gauge", `muster_world_failure{cause="exit"}`,
	}
)

// straggling makes rank 1 slow and far behind, since only a straggler has the last of the series.
const straggling = `step=$((RANK == 0 ? 100000 : 0))
while :; do step=$((step + (RANK == 0 ? 10 : 1))); echo $step >"$MUSTER_PROGRESS"; sleep 0.2; done`

// observeMetrics scrapes the servers of a cluster that runs a job.
func observeMetrics(t *testing.T, p product, _ []string) surface {
	found, c := surface{}, startCluster(t, p, 3, "--open-metrics --report-interval 200ms")
	c.startHost("a")
	c.must("team set vision --gpus 2 --max-gpus 3 --slots 2 --max-slots 3")
	token := strings.TrimSpace(c.must("access add ann --role operator --team vision --lasting"))
	c.with("MUSTER_TOKEN="+token).must("world create job --procs 2 --grace 1s -- sh -c", straggling)
	c.await("world wait job --for live")
	c.must("world create broken --procs 1 -- false")
	c.await("world wait broken --for ended")
	c.startSlowJob(p)
	c.startTroubledHost()
	eventually(func() bool {
		for _, address := range c.addresses {
			status, text := request(t, http.MethodGet, "http://"+address+"/metrics", "")
			require.Equal(t, http.StatusOK, status, text)
			parser := expfmt.NewTextParser(model.UTF8Validation)
			families, err := parser.TextToMetricFamilies(strings.NewReader(text))
			require.NoError(t, err)
			for name, family := range families {
				if strings.HasPrefix(name, "muster_") || slices.Contains(standardMetrics, name) {
					addFamily(found, family)
				}
			}
		}
		return !slices.ContainsFunc(lateMetrics, func(entry string) bool { return !found[entry] })
	})
	return found
}

func addFamily(found surface, family *dto.MetricFamily) {
	name := family.GetName()
	found.add("%s %s", name, strings.ToLower(family.GetType().String()))
	for _, series := range family.GetMetric() {
		for _, label := range series.GetLabel() {
			found.add("%s{%s}", name, label.GetName())
			if slices.Contains(enumerations, label.GetName()) {
				found.add("%s{%s=%q}", name, label.GetName(), label.GetValue())
			}
		}
	}
}
