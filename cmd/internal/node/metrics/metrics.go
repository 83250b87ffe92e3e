package metrics

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// scrapeTimeout limits gathering and formatting.
	scrapeTimeout = 10 * time.Second
)

// Metrics of one node. Safe for concurrent use. It is the raftnode.Observer of its node.
type Metrics struct {
	own *prometheus.Registry // Muster's series

	commands, bytes prometheus.Histogram
	committed       prometheus.Histogram
	stored          prometheus.Histogram
	refused         *prometheus.CounterVec
	denied          *prometheus.CounterVec
	requests        *prometheus.CounterVec
	broken          prometheus.Counter
	limited         *prometheus.CounterVec
	durations       *prometheus.HistogramVec

	mu      sync.Mutex
	writes  [1000]time.Duration // a ring of the last writes to the log
	written int
}

// New returns the metrics of a node. It calls take at each scrape, possibly concurrently. version
// is that of the binary. limits are the arguments that Limited will be called with.
func New(version string, take func() *Sample, limits ...string) *Metrics {
	m := &Metrics{
		own: prometheus.NewRegistry(),
		commands: histogram("muster_entry_commands", "Commands per log entry that this node proposed.",
			prometheus.ExponentialBuckets(1, 2, 14)),
		bytes: histogram("muster_entry_bytes", "Size of the log entries that this node proposed.",
			prometheus.ExponentialBuckets(64, 4, 8)),
		committed: histogram("muster_entry_commit_duration_seconds", "Time from proposing a log entry until it was applied on this node.",
			prometheus.ExponentialBuckets(0.0005, 2, 14)),
		stored: histogram("muster_raft_log_fsync_duration_seconds", "Time of a write to the log, including fsync.",
			prometheus.ExponentialBuckets(0.0001, 2, 16)),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_proposals_refused_total", Help: "Commands proposed on this node that were refused, by reason.",
		}, []string{"reason"}),
		denied: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_refused_total", Help: "Calls without a valid credential or the right, by role and reason.",
		}, []string{"role", "reason"}),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_grpc_requests_total", Help: "Completed gRPC calls, by method and code.",
		}, []string{"method", "code"}),
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "muster_grpc_request_duration_seconds", Help: "Time to answer a unary call, by method.",
			Buckets: prometheus.ExponentialBuckets(0.00025, 2.5, 12),
		}, []string{"method"}),
		broken: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "muster_broken_rules_total", Help: "Violated invariants of the state machine.",
		}),
		limited: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_limited_total", Help: "Connections and calls that exceeded a resource limit, by limit.",
		}, []string{"limit"}),
	}
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "muster_build_info", Help: "Always 1. Version of the binary, and the newest version of the rules that it supports.",
		ConstLabels: prometheus.Labels{"version": version, "machine_version": strconv.Itoa(fsm.MachineVersion)},
	})
	info.Set(1)
	// These series start at 0, so that a query sees their first increase.
	for number := range musterv1.Reason_name {
		if reason := musterv1.Reason(number); reason != musterv1.Reason_REASON_UNSPECIFIED {
			m.refused.WithLabelValues(reasonName(reason))
		}
	}
	m.denied.WithLabelValues(fsm.RoleName(0), reasonName(musterv1.Reason_REASON_UNKNOWN_CALLER)) // An unknown caller has no role.
	for _, limit := range limits {
		m.limited.WithLabelValues(limit)
	}
	m.own.MustRegister(info, m.commands, m.bytes, m.committed, m.stored,
		m.refused, m.denied, m.requests, m.durations, m.broken, m.limited, newCollector(take))
	return m
}

// ofProcess has the series of the process and of Go, which the nodes in a process share.
var ofProcess = sync.OnceValue(func() *prometheus.Registry {
	r := prometheus.NewRegistry()
	// go_gc_heap_live_bytes is the heap without garbage.
	live := collectors.WithGoCollectorRuntimeMetrics(collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile(`^/gc/heap/live:bytes$`)})
	r.MustRegister(collectors.NewGoCollector(live), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
})

func histogram(name, help string, buckets []float64) prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
}

func reasonName(reason musterv1.Reason) string { return enumLabel(reason, "REASON_") }

// enumLabel returns an enum value as the value of a label: in lower case, and without its prefix.
func enumLabel(value fmt.Stringer, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(value.String(), prefix))
}

// Sealed records the size of a log entry that this node proposes.
func (m *Metrics) Sealed(commands, bytes int) {
	m.commands.Observe(float64(commands))
	m.bytes.Observe(float64(bytes))
}

// Committed records the time from proposing an entry to applying it.
func (m *Metrics) Committed(d time.Duration) { m.committed.Observe(d.Seconds()) }

// Stored records the duration of a write to the log.
func (m *Metrics) Stored(d time.Duration) {
	m.stored.Observe(d.Seconds())
	m.mu.Lock()
	defer m.mu.Unlock()
	m.writes[m.written%len(m.writes)] = d
	m.written++
}

// StoredP99 returns the 99th percentile of the last 1,000 writes to the log; 0 before the first.
func (m *Metrics) StoredP99() time.Duration {
	m.mu.Lock()
	writes := m.writes // This copies the array, so that sorting needs no lock.
	n := min(m.written, len(m.writes))
	m.mu.Unlock()
	slices.Sort(writes[:n])
	return writes[n*99/100]
}

// Refused counts a refused proposal.
func (m *Metrics) Refused(reason musterv1.Reason) {
	m.refused.WithLabelValues(reasonName(reason)).Inc()
}

// Denied counts a refusal of access.
func (m *Metrics) Denied(role string, reason musterv1.Reason) {
	m.denied.WithLabelValues(role, reasonName(reason)).Inc()
}

// Handled counts a completed call with its gRPC code, and its duration unless that is 0.
func (m *Metrics) Handled(method, code string, took time.Duration) {
	m.requests.WithLabelValues(method, code).Inc()
	if took > 0 {
		m.durations.WithLabelValues(method).Observe(took.Seconds())
	}
}

// Limited counts a connection or a call that exceeded a limit.
func (m *Metrics) Limited(limit string) { m.limited.WithLabelValues(limit).Inc() }

// Broke counts violated invariants.
func (m *Metrics) Broke(rules int) { m.broken.Add(float64(rules)) }

// Handler serves all metrics in the format that the client accepts.
//
// It returns only when the metrics are gathered, even if the client has gone. Package promhttp
// would go on gathering in the background, where the admission queue cannot bound that work.
func (m *Metrics) Handler() http.Handler {
	scrape := promhttp.HandlerFor(prometheus.Gatherers{m.own, ofProcess()}, promhttp.HandlerOpts{
		ErrorHandling: promhttp.ContinueOnError, Timeout: scrapeTimeout,
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		scrape.ServeHTTP(w, r.WithContext(context.WithoutCancel(r.Context())))
	})
}
