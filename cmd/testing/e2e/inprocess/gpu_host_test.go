package inprocess

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// GPUHost is an Agent with four GPUs and slots. It keeps runs and notices by world.
type GPUHost struct {
	*Agent

	mu      sync.Mutex
	runs    map[string][]*client.Rank
	notices map[string][]client.Notice
}

// JoinGPUHost adds a GPUHost to the pool, at a network address that is its name.
func JoinGPUHost(t *testing.T, c *Cluster, name string) *GPUHost {
	t.Helper()
	h := &GPUHost{Agent: NewAgent(), runs: map[string][]*client.Rank{}, notices: map[string][]client.Notice{}}
	h.Offer = &musterv1.HostSpec{Slots: 4, Devices: []string{"0", "1", "2", "3"}, Features: []string{"gpus", "notices"}}
	cfg := h.Config(name)
	cfg.Host = h
	h.Member = JoinWith(t, c.ClientAt(name), cfg)
	return h
}

// Spawn notes a run, and starts it.
func (h *GPUHost) Spawn(r *client.Rank) {
	h.mu.Lock()
	h.runs[r.Order.Proc.World] = append(h.runs[r.Order.Proc.World], r)
	h.mu.Unlock()
	h.Agent.Spawn(r)
}

// NoticeRank notes a notice.
func (h *GPUHost) NoticeRank(r *client.Rank, n client.Notice) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.notices[r.Order.Proc.World] = append(h.notices[r.Order.Proc.World], n)
}

// Runs returns all runs that a world has had here.
func (h *GPUHost) Runs(world string) []*client.Rank {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.runs[world])
}

// Notices returns all notices that the programs of a world have got, with repetitions.
func (h *GPUHost) Notices(world string) []client.Notice {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.notices[world])
}

// Preempted reports whether the last notice of a world is a preemption.
func (h *GPUHost) Preempted(world string) bool {
	all := h.Notices(world)
	return len(all) > 0 && all[len(all)-1].Preempted
}

// Save lets the programs of a world end a save.
func (h *GPUHost) Save(world string) {
	for _, r := range h.Runs(world) {
		r.ReportProgress(client.Progress{Step: 1, Since: time.Now(), Saved: time.Now()})
	}
}

// An option changes the spec of a job.
type option func(*musterv1.WorldSpec)

func preemptible(s *musterv1.WorldSpec) { s.Preemptible = true }

func priority(p int32) option { return func(s *musterv1.WorldSpec) { s.Priority = p } }

func limited(d time.Duration) option { return func(s *musterv1.WorldSpec) { s.TimeLimitNs = int64(d) } }

// job is the request for a world with one GPU for each rank.
func job(world string, gpus uint32, options ...option) *musterv1.UpsertWorldRequest {
	spec := &musterv1.WorldSpec{
		World: world, Shape: &musterv1.Shape{Dims: []uint32{gpus}}, Exec: &musterv1.Exec{Program: "train"},
		Resources: &musterv1.Resources{Gpus: proto.Uint32(1)},
	}
	for _, change := range options {
		change(spec)
	}
	return &musterv1.UpsertWorldRequest{Spec: spec}
}

// submit creates a job.
func submit(t *testing.T, cl *client.Client, world string, gpus uint32, options ...option) *musterv1.UpsertWorldResponse {
	t.Helper()
	r, err := cl.Cluster().UpsertWorld(Soon(t), job(world, gpus, options...))
	require.NoError(t, err)
	return r
}

func setTeam(t *testing.T, cl *client.Client, team string, limits *musterv1.TeamLimits) {
	t.Helper()
	_, err := cl.Cluster().SetTeam(Soon(t), &musterv1.SetTeamRequest{Team: team, Limits: limits})
	require.NoError(t, err)
}

func queueOf(t *testing.T, cl *client.Client) *musterv1.QueueResponse {
	t.Helper()
	r, err := cl.Cluster().Queue(Soon(t), &musterv1.QueueRequest{})
	require.NoError(t, err)
	return r
}

// turns lists the worlds of a queue with their positions.
func turns(q *musterv1.QueueResponse) (out []string) {
	for _, w := range q.Worlds {
		out = append(out, fmt.Sprint(w.Position, " ", w.World))
	}
	return out
}

// minRun is how long worlds run before they may be preempted, with quickPreemption.
const minRun = 3 * time.Second

func quickPreemption(cfg *node.Config) {
	cfg.Settings = fsm.DefaultSettings()
	cfg.Settings.MinRunNs = int64(minRun)
}

// ReplaceLeader kills the leader, and starts it again once another node leads.
func (c *Cluster) ReplaceLeader() {
	c.t.Helper()
	old := c.Leader()
	c.Kill(old)
	c.Leader()
	c.Start(old)
}
