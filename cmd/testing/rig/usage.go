package rig

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// Usage is what a set of servers has used so far.
type Usage struct {
	// CPU is the processor time of all servers together, in seconds.
	CPU float64
	// Heap is the live heap of the server that has most, in bytes, after its latest garbage
	// collection.
	Heap float64
}

// ReadUsage reads the usage from the Prometheus metrics of servers, given as http://HOST:PORT.
func ReadUsage(ctx context.Context, servers ...string) (u Usage, err error) {
	for _, server := range servers {
		metrics, err := Metrics(ctx, server)
		if err != nil {
			return u, err
		}
		u.CPU += metrics["process_cpu_seconds_total"]
		u.Heap = max(u.Heap, metrics["go_gc_heap_live_bytes"])
	}
	return u, nil
}

// Metrics returns the Prometheus metrics of a server by name and labels.
func Metrics(ctx context.Context, server string) (map[string]float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, server+"/metrics", nil)
	if err != nil {
		return nil, fmt.Errorf("metrics of %s: %w", server, err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, fmt.Errorf("metrics of %s: %w", server, err)
	}
	defer resp.Body.Close()
	metrics := map[string]float64{}
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		name, value, _ := strings.Cut(lines.Text(), " ")
		if v, err := strconv.ParseFloat(value, 64); err == nil {
			metrics[name] = v
		}
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("metrics of %s: %w", server, err)
	}
	return metrics, nil
}
