// Package metrics exports the metrics of a node to Prometheus.
//
// It reads most values from other packages at each scrape. Events that must be counted or measured
// when they happen are reported to a Metrics. deploy/docs/reference/metrics.md lists every metric;
// a test compares the two.
package metrics
