package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"muster/cmd/testing/bench/flood"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// script is what the callers of one connection share.
type script struct {
	config client.Config
	api    *client.Cluster
	web    *http.Client
	number int // of the connection
}

type floodKind struct {
	name string
	call func(*script, context.Context) error
}

// floodedTask is a running task of the flooding user.
const floodedArray, floodedTask = "sweep", "sweep-0"

// floodKinds has submissions last, since they change the state.
var floodKinds = []floodKind{
	{"list", reads((*client.Cluster).ListJobs, &musterv1.ListJobsRequest{})},
	{"search", reads((*client.Cluster).ListJobs, &musterv1.ListJobsRequest{Patterns: []string{"*-final"}})},
	{"queue", reads((*client.Cluster).Queue, &musterv1.QueueRequest{})},
	{"forecast", (*script).forecast},
	{"view", reads((*client.Cluster).ViewAll, &musterv1.ViewRequest{OmitProcs: true})},
	{"one-job", reads((*client.Cluster).View, &musterv1.ViewRequest{Worlds: []string{floodedTask}})},
	{"explain", reads((*client.Cluster).Explain, &musterv1.ExplainRequest{World: floodedTask})},
	{"hosts", reads((*client.Cluster).Hosts, &musterv1.HostsRequest{})},
	{"usage", reads((*client.Cluster).Usage, &musterv1.UsageRequest{})},
	{"status", reads((*client.Cluster).Status, &musterv1.StatusRequest{})},
	{"http", func(s *script, ctx context.Context) error {
		return s.fetch(ctx, http.MethodPost, "/muster.v1.JobService/ListJobs", "{}")
	}},
	{"metrics", func(s *script, ctx context.Context) error { return s.fetch(ctx, http.MethodGet, "/metrics", "") }},
	{"watch", (*script).watch},
	{"connect", (*script).connect},
	{"submit", (*script).submit},
}

func reads[Q, A any](method func(*client.Cluster, context.Context, Q) (A, error), request Q) func(*script, context.Context) error {
	return func(s *script, ctx context.Context) error {
		_, err := method(s.api, ctx, request)
		return err
	}
}

// connectFlood returns the call of a client that lasts as long as ctx.
func connectFlood(ctx context.Context, p flood.Plan, number int) (flood.Call, error) {
	s := &script{number: number, config: client.Config{Servers: p.Servers, Token: p.Tokens[number%len(p.Tokens)]}}
	conn, err := client.New(s.config)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	s.api = conn.Cluster()
	if _, err := s.api.FindLeader(ctx); err != nil {
		return nil, err
	}
	s.web = &http.Client{Transport: &http.Transport{DialTLSContext: s.dialWeb, MaxIdleConnsPerHost: p.Callers}}
	kind := floodKinds[slices.IndexFunc(floodKinds, func(k floodKind) bool { return k.name == p.Kind })]
	return func(ctx context.Context) error { return kind.call(s, ctx) }, nil
}

func (s *script) dialWeb(ctx context.Context, network, address string) (net.Conn, error) {
	token, err := tlsconf.ParseToken(s.config.Token)
	if err != nil {
		return nil, err
	}
	raw, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return tlsconf.Client{Protocol: tlsconf.ProtocolHTTP, Pin: token.Fingerprint}.Handshake(ctx, raw, address)
}

func (s *script) fetch(ctx context.Context, method, path, body string) error {
	request, err := http.NewRequestWithContext(ctx, method, "https://"+s.config.Servers[0]+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + s.config.Token}}
	response, err := s.web.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", path, response.Status)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

// forecast lists the queue with forecasts. On every second connection, it makes a dry run instead.
func (s *script) forecast(ctx context.Context) (err error) {
	if s.number%2 == 0 {
		_, err = s.api.Queue(ctx, &musterv1.QueueRequest{Forecast: true})
		return err
	}
	spec := &musterv1.WorldSpec{World: "what-if", Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "true"}}
	world := &musterv1.ForecastJobRequest_World{World: &musterv1.UpsertWorldRequest{Spec: spec}}
	_, err = s.api.ForecastJob(ctx, &musterv1.ForecastJobRequest{Submission: world, Advise: true})
	return err
}

// watch watches all events for a second.
func (s *script) watch(ctx context.Context) error {
	began := time.Now()
	err := s.api.Watch(ctx, &musterv1.WatchRequest{}, func(*musterv1.WatchResponse) error {
		if time.Since(began) > time.Second {
			return io.EOF
		}
		return nil
	})
	if err == io.EOF {
		return nil
	}
	return err
}

// connect makes one call over a new connection, as a command in a shell loop does.
func (s *script) connect(ctx context.Context) error {
	conn, err := s.config.NewConn(s.config.Servers[0])
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = musterv1grpc.NewClusterServiceClient(conn).FindLeader(ctx, &musterv1.FindLeaderRequest{})
	return err
}

func (s *script) submit(ctx context.Context) error {
	return createWorld(ctx, s.api, "job-"+strings.ToLower(rand.Text()), 1, 1)
}
