package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"muster/cmd/internal/node/saves"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/system"
	"muster/system/archives"
)

// Sample contains the values of a node at one scrape.
type Sample struct {
	Raft    raftnode.Status
	Log     raftnode.Stats
	Leader  system.Stats
	Saves   saves.Stats
	Uploads archives.Stats
	Node    *musterv1.NodeStatus
	State   *musterv1.StateStatus
	// WaitingCalls wait for their turn now. Waited is the sum of all earlier waits.
	WaitingCalls int
	Waited       time.Duration
	// OrdersDue is the number of unconfirmed orders.
	OrdersDue int
	// Jobs counts the living and the ended arrays and jobs of roles.
	Jobs map[musterv1.Status]int
	// ActiveJobs counts the living jobs of all kinds. It is nil except on the leader.
	ActiveJobs map[musterv1.Status]int
	// Stragglers are the ranks of all worlds that are slower than the others.
	Stragglers []fsm.Straggler
	// Watched are the worlds that may have a slow rank.
	Watched []*musterv1.WorldRecord
	// Worlds, Hosts and Teams are keyed by name. Only the leader sets them, so that a sum over all
	// nodes counts nothing twice.
	Worlds map[string]*musterv1.WorldView
	Hosts  map[string]Host
	Teams  map[string]*Team
	// Usage has an entry for each of Worlds whose ranks run.
	Usage map[string]Usage
	// Troubled has the hosts in trouble, even if Hosts omits them because of MaxListed.
	Troubled map[string]Host
	// Idle has the jobs that leave their GPUs unused. It is nil except on the leader.
	Idle fsm.IdleJobs
	// TroubledJobs has the jobs that need their owners, by name. Only the leader sets it.
	TroubledJobs map[string]*musterv1.JobSummary
	// GPUsOut counts the GPUs that no rank gets, on all hosts.
	GPUsOut int
	// Alarms is the number of alarms that `muster status` shows for this node.
	Alarms int
	// CertificateEnd is the Unix time at which the operator's own certificate expires; 0 without one.
	CertificateEnd int64
}

// emit sets the value of one series. Labels are in the order of the metric's definition.
type emit func(value float64, labels ...string)

// metric is read from a Sample at each scrape.
type metric struct {
	name   string
	kind   prometheus.ValueType
	labels []string
	help   string
	read   func(*Sample, emit)
}

// value returns a read function for a number without labels.
func value[N int | int64 | uint32 | uint64 | float64](get func(*Sample) N) func(*Sample, emit) {
	return func(s *Sample, out emit) { out(float64(get(s))) }
}

// flag returns a read function for a condition: 1 or 0.
func flag(get func(*Sample) bool) func(*Sample, emit) {
	return func(s *Sample, out emit) { out(oneIf(get(s))) }
}

// state returns a read function with a series per name: 1 for the current one, else 0.
func state(names []string, get func(*Sample) string) func(*Sample, emit) {
	return func(s *Sample, out emit) {
		current := get(s)
		for _, name := range names {
			out(oneIf(name == current), name)
		}
	}
}

func oneIf(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

// collector reads all metrics from one Sample.
type collector struct {
	take  func() *Sample
	descs []*prometheus.Desc // in the order of metrics
}

func newCollector(take func() *Sample) *collector {
	r := &collector{take: take}
	for _, m := range metrics {
		r.descs = append(r.descs, prometheus.NewDesc(m.name, m.help, m.labels, nil))
	}
	return r
}

func (r *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range r.descs {
		out <- d
	}
}

func (r *collector) Collect(out chan<- prometheus.Metric) {
	s := r.take()
	for i, m := range metrics {
		m.read(s, func(value float64, labels ...string) {
			out <- prometheus.MustNewConstMetric(r.descs[i], m.kind, value, labels...)
		})
	}
}
