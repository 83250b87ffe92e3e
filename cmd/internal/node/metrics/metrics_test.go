package metrics

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/raftnode/storage"
	"muster/system"
)

// full returns a sample with a value for every metric.
func full() *Sample {
	hosts := map[string]Host{"h": {Keepers: 3, HostView: &musterv1.HostView{Name: "h", DrainInNs: 6e10, Gpus: []*musterv1.GPUState{
		{Gpu: &musterv1.GPU{Device: "0"}, Faults: 1},
		{Gpu: &musterv1.GPU{Device: "1"}, Faults: 2, Out: &musterv1.GPUFault{}, WhyOut: "Xid 79"},
		{Gpu: &musterv1.GPU{Device: "2"}, Cordon: &musterv1.Scheduling{}, WhyOut: "cordoned"},
	}}}}
	return &Sample{
		Raft: raftnode.Status{Name: "n1", ServerID: "n1-0a", ClusterID: "c", Term: 3, Servers: []raftnode.Server{{Voter: true}, {Voter: true}, {}}},
		Log: raftnode.Stats{
			Elections: 2, SnapshotBytes: 4096, Followers: map[string]time.Duration{"n2": 20 * time.Millisecond, "n3": time.Minute},
			Space: storage.Space{Known: true},
		},
		Leader: system.Stats{
			Expired: 5, Held: 7, Uncharged: 1500 * time.Millisecond, Plans: 6, PlanTime: time.Second / 4, Placed: 4, Preempted: 3, RefusedPlans: 2,
		},
		Teams: someTeams(),
		Node:  &musterv1.NodeStatus{Role: musterv1.NodeStatus_NODE_ROLE_LEADER, TermPublished: true, Sessions: 9},
		State: &musterv1.StateStatus{
			Phase: musterv1.Phase_PHASE_STOPPING, Unhealthy: 4, Brake: &musterv1.Brake{State: musterv1.Brake_STATE_ON},
			Pool: &musterv1.PoolStatus{Gpus: 24, UsedGpus: 8},
		},
		Worlds: map[string]*musterv1.WorldView{"w": {World: "w", LostNs: 25e8, Failure: musterv1.Failure_FAILURE_HOST}},
		Hosts:  hosts, Troubled: hosts,
		ActiveJobs: map[musterv1.Status]int{musterv1.Status_STATUS_STARTING: 3},
		TroubledJobs: map[string]*musterv1.JobSummary{
			"j": {Job: "j", Owner: "ann", Team: "red", Trouble: &musterv1.Trouble{Kind: musterv1.Trouble_KIND_CRASH_LOOP}},
		},
		GPUsOut: 2, Idle: fsm.IdleJobs{1: {GPUs: 8}, 2: {GPUs: 1}},
		Usage: map[string]Usage{"w": Usage{}.Plus(&musterv1.HostUsage_World{
			Orders: []uint64{1, 2}, MemoryBytes: []uint64{3, 4}, PeakMemoryBytes: []uint64{6, 5}, CpuNs: []uint64{1e9, 5e8},
			Gpus: []*musterv1.GPUUsage{{}, {BusyPercent: new(uint32(80))}},
		})},
		Watched:   []*musterv1.WorldRecord{{World: "v"}, {World: "w", Slow: &musterv1.SlowRank{TorchRank: 3, Machine: "c", CostNs: 1, StepNs: 4}}},
		OrdersDue: 11, Stragglers: []fsm.Straggler{{World: "w", Rank: 7, Machine: "c", StepTimeNs: 5, OthersNs: 2}},
	}
}

// gathered returns Muster's own metrics after every event has happened once.
func gathered(t *testing.T) (*Metrics, []*dto.MetricFamily) {
	t.Helper()
	m := New("v1", full)
	m.Sealed(3, 300)
	m.Committed(2 * time.Millisecond)
	m.Stored(time.Millisecond)
	m.Refused(musterv1.Reason_REASON_STALE)
	m.Handled("/muster.v1.SystemService/View", "OK", time.Millisecond)
	m.Limited("silent_connections")
	families, err := m.own.Gather()
	require.NoError(t, err)
	return m, families
}

var kinds = map[dto.MetricType]string{
	dto.MetricType_COUNTER: "counter", dto.MetricType_GAUGE: "gauge", dto.MetricType_HISTOGRAM: "histogram",
}

// TestPage_ListsAllMetrics compares names, labels and types in deploy/docs/reference/metrics.md
// with those that a node serves.
func TestPage_ListsAllMetrics(t *testing.T) {
	m, families := gathered(t)
	descs := make(chan *prometheus.Desc, 1000)
	m.own.Describe(descs)
	require.Len(t, families, len(descs), "a metric without series is not compared with the page: give it a value in this test")

	var served []string
	for _, f := range families {
		labels := ""
		for i, l := range f.GetMetric()[0].GetLabel() {
			labels += map[bool]string{true: "{", false: ","}[i == 0] + l.GetName()
		}
		if labels != "" {
			labels += "}"
		}
		served = append(served, fmt.Sprintf("| `%s%s` | %s |", f.GetName(), labels, kinds[f.GetType()]))
	}
	page, err := os.ReadFile("../../../../deploy/docs/reference/metrics.md")
	require.NoError(t, err)
	listed := regexp.MustCompile("(?m)^\\| `[^`]*` \\| [a-z]+ \\|").FindAllString(string(page), -1)
	slices.Sort(served)
	slices.Sort(listed)
	require.Equal(t, served, listed, "deploy/docs/reference/metrics.md and the served metrics differ")
}

// TestNames_FollowPrometheus checks names, units and help texts with promlint.
func TestNames_FollowPrometheus(t *testing.T) {
	_, families := gathered(t)
	problems, err := promlint.NewWithMetricFamilies(families).Lint()
	require.NoError(t, err)
	require.Empty(t, problems)
}

func TestValues_ComeFromTheSample(t *testing.T) {
	_, families := gathered(t)
	got := map[string]float64{}
	for _, f := range families {
		for _, series := range f.GetMetric() {
			name := f.GetName()
			for _, l := range series.GetLabel() {
				name += " " + l.GetValue()
			}
			got[name] = series.GetGauge().GetValue() + series.GetCounter().GetValue() + float64(series.GetHistogram().GetSampleCount())
		}
	}
	for name, want := range map[string]float64{
		"muster_node_info c n1 n1-0a": 1, "muster_node_role leader": 1, "muster_node_role follower": 0, "muster_node_leading": 1,
		"muster_node_parked": 0, "muster_sessions": 9, "muster_raft_elections_won_total": 2, "muster_raft_term": 3,
		"muster_raft_servers voter": 2, "muster_raft_servers nonvoter": 1, "muster_raft_follower_last_contact_seconds n2": 0.02,
		"muster_raft_follower_last_contact_seconds n3": 60, "muster_state_bytes": 4096, "muster_state_unhealthy_members": 4,
		"muster_state_phase stopping": 1, "muster_state_phase running": 0, "muster_state_brake on": 1, "muster_state_brake armed": 0,
		"muster_state_slow_rank_cost_ratio c 3 w": 0.25,
		"muster_state_orders_due":                 11, "muster_state_straggler_ratio c 7 w": 2.5, "muster_expiries_total": 5, "muster_expiries_held_total": 7, "muster_clock_uncharged_seconds_total": 1.5,
		"muster_proposals_refused_total stale": 1, "muster_proposals_refused_total full": 0, "muster_entry_commands": 1,
		"muster_grpc_requests_total OK /muster.v1.SystemService/View":        1,
		"muster_grpc_request_duration_seconds /muster.v1.SystemService/View": 1, "muster_world_lost_seconds_total w": 2.5, "muster_host_keepers h": 3,
		"muster_world_memory_bytes w": 7, "muster_world_rank_peak_memory_bytes w": 6, "muster_world_cpu_seconds w": 1.5,
		"muster_state_gpus used": 8, "muster_state_gpus free": 16, "muster_team_held gpus vision": 8,
		"muster_scheduler_plans_total": 6, "muster_scheduler_plan_seconds_total": 0.25, "muster_scheduler_placements_total": 4,
		"muster_scheduler_preemptions_total": 3, "muster_scheduler_refusals_total": 2,
		"muster_state_gpus_out": 2, "muster_host_gpu_out 1 h fault": 1, "muster_host_gpu_out 2 h cordon": 1, "muster_idle_gpus": 9,
		"muster_active_jobs starting": 3, "muster_active_jobs live": 0,
		"muster_job_trouble crash_loop j ann red": 1, "muster_world_failure host w": 1,
		"muster_host_gpu_faults_total h": 3, "muster_host_drain_in_seconds h": 60, "muster_world_gpu_busy_ratio w": 0.8,
	} {
		value, there := got[name]
		require.True(t, there, name)
		require.InDelta(t, want, value, 1e-9, name)
	}
}

// TestValues_BeforeTheFirstTerm: without a state there is no phase, and without a leader no time of
// last contact.
func TestValues_BeforeTheFirstTerm(t *testing.T) {
	m := New("v1", func() *Sample { return &Sample{Raft: raftnode.Status{LastContact: -1}} })
	families, err := m.own.Gather()
	require.NoError(t, err)
	for _, f := range families {
		switch f.GetName() {
		case "muster_raft_last_contact_seconds":
			t.Error("it never heard from a leader")
		case "muster_state_phase", "muster_state_brake", "muster_node_role":
			for _, series := range f.GetMetric() {
				require.Zero(t, series.GetGauge().GetValue(), "%v", series)
			}
		}
	}
}

// TestFreeSpace_ZeroIsAFullDisk: an alert must be able to distinguish that from an unknown value.
func TestFreeSpace_ZeroIsAFullDisk(t *testing.T) {
	for space, want := range map[storage.Space][]float64{{}: nil, {Known: true}: {0}, {Known: true, Free: 7}: {7}} {
		var got []float64
		freeSpace(&Sample{Log: raftnode.Stats{Space: space}}, func(value float64, _ ...string) { got = append(got, value) })
		require.Equal(t, want, got)
	}
}

// The admission queue frees its seat when the handler returns, so no work may go on after that.
func TestHandler_FinishesTheScrapeOfAClientThatHasGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, hangUp := context.WithCancel(t.Context())
		var isGathered atomic.Bool
		m := New("v1", func() *Sample {
			hangUp()
			time.Sleep(time.Second)
			isGathered.Store(true)
			return &Sample{}
		})
		m.Handler().ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", "/metrics", nil))
		require.True(t, isGathered.Load())
	})
}
