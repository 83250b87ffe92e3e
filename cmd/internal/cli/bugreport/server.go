package bugreport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/tlsconf"
)

const (
	maxFileBytes = 256 << 20
	busyPause    = 250 * time.Millisecond
)

var (
	errSilent    = errors.New("the server does not answer")
	errBusy      = errors.New("the server is busy with other diagnostic requests; try again later")
	errNotServed = errors.New("logs and profiles need a secured cluster")
)

type server struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Version string `json:"version"` // empty if unknown
}

// A part is a file that each server contributes.
type part struct {
	file    string
	route   string // empty for the status, which comes over gRPC
	isTimed bool   // it takes --duration
}

var parts = []part{
	{file: "status.json"},
	{file: "metrics.txt", route: "/metrics"},
	{file: "server.log", route: "/debug/log"},
	{file: "goroutine.pprof", route: "/debug/pprof/goroutine"},
	{file: "heap.pprof", route: "/debug/pprof/heap?gc=1"}, // A heap profile is as old as the last collection.
	{file: "mutex-total.pprof", route: "/debug/pprof/mutex"},
	{file: "mutex.pprof", route: "/debug/pprof/mutex", isTimed: true},
	{file: "cpu.pprof", route: "/debug/pprof/profile", isTimed: true},
}

// findServers returns the servers that --node selects. It prefers the user's address of a server to
// the advertised one, which may be out of reach behind a tunnel. If status is nil, addresses serve
// as names: a deadlocked server has no status, but still has profiles.
func (r *report) findServers(ctx context.Context, status *musterv1.StatusResponse) ([]server, error) {
	var servers []server
	for _, n := range status.GetNodes() {
		servers = append(servers, server{Name: n.Name, Address: n.Address, Version: n.Version})
	}
	for _, address := range r.addresses {
		isListed := slices.ContainsFunc(servers, func(s server) bool { return s.Address == address })
		switch {
		case len(status.GetNodes()) == 0:
			servers = append(servers, server{Name: address, Address: address})
		case !isListed:
			r.preferAddress(ctx, servers, address)
		}
	}
	if r.node == "" {
		return servers, ctx.Err()
	}
	servers = slices.DeleteFunc(servers, func(s server) bool { return s.Name != r.node })
	if len(servers) == 0 {
		return nil, fmt.Errorf("there is no server %s; 'muster status' lists all", r.node)
	}
	return servers, ctx.Err()
}

// preferAddress gives an address to the server that answers there, if any does.
func (r *report) preferAddress(ctx context.Context, servers []server, address string) {
	own, _ := r.readOwnStatus(ctx, address)
	for i := range servers {
		if len(own.GetNodes()) == 1 && own.Nodes[0].Name == servers[i].Name {
			servers[i].Address = address
		}
	}
}

// readOwnStatus returns one server's view, which differs from the cluster's during a partition.
func (r *report) readOwnStatus(ctx context.Context, address string) (*musterv1.StatusResponse, error) {
	access := r.globals.Access
	access.Servers = r.addresses // They select the login.
	conn, err := access.NewConn(address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, r.globals.Timeout)
	defer cancel()
	status, err := musterv1grpc.NewClusterServiceClient(conn).Status(ctx, &musterv1.StatusRequest{Local: true})
	redactStatus(status)
	return status, err
}

// fetch returns one part. If the server is busy, fetch waits long enough for a profile of each
// other server, since servers in one process take turns.
func (r *report) fetch(ctx context.Context, s server, p part) ([]byte, error) {
	if p.route == "" {
		status, err := r.readOwnStatus(ctx, s.Address)
		return asJSON(render.API{Message: status}), err
	}
	target := (&url.URL{Scheme: "https", Host: s.Address}).String() + p.route
	timeout := r.globals.Timeout
	if p.isTimed {
		target += fmt.Sprintf("?seconds=%.0f", r.duration.Seconds())
		timeout += r.duration
	}
	patience := r.globals.Timeout + time.Duration(len(r.client.Servers()))*r.duration
	began := time.Now()
	for {
		data, err := r.get(ctx, target, timeout)
		if !errors.Is(err, errBusy) || time.Since(began) > patience {
			return data, err
		}
		select {
		case <-time.After(busyPause):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (r *report) get(ctx context.Context, target string, timeout time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return nil, err
	}
	response, err := r.client.HTTPTransport().RoundTrip(request)
	_, isUntrusted := errors.AsType[*tlsconf.Rejection](err)
	switch {
	case isUntrusted:
		return nil, err
	case errors.Is(err, context.DeadlineExceeded):
		return nil, fmt.Errorf("%w within %v", errSilent, timeout)
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errSilent, err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(http.MaxBytesReader(nil, response.Body, maxFileBytes))
	if err != nil {
		return nil, fmt.Errorf("the answer is incomplete: %w", err)
	}
	switch response.StatusCode {
	case http.StatusOK:
		return body, nil
	case http.StatusTooManyRequests:
		return nil, errBusy
	case http.StatusNotFound:
		return nil, errNotServed
	}
	return nil, fmt.Errorf("%.300s (HTTP %d)", strings.TrimSpace(string(body)), response.StatusCode)
}
