package scheduler_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const (
	day = 24 * time.Hour
	// The defaults. A world may take stopTime to end after its limit.
	reserveAfter, minRun, preemptWait, stopTime = 10 * time.Minute, 10 * time.Minute, 5 * time.Minute, 35 * time.Second
)

// pool is a pool with the real state, and short ways to fill and to read it.
type pool struct {
	*fsmtest.Pool
	t *testing.T
}

func newPool(t *testing.T, changes ...func(*musterv1.Settings)) *pool {
	settings := fsm.DefaultSettings()
	for _, change := range changes {
		change(settings)
	}
	return &pool{Pool: fsmtest.NewPool(settings), t: t}
}

func topology(keys string) func(*musterv1.Settings) {
	return func(s *musterv1.Settings) { s.Topology = keys }
}

// hosts adds hosts such as "a" or "b,rack=1,zone=2".
func (p *pool) hosts(slots, gpus int, hosts ...string) *pool {
	for _, host := range hosts {
		p.host(host, fsmtest.GPUHost(slots, gpus))
	}
	return p
}

func (p *pool) host(host string, offer *musterv1.HostSpec) {
	parts := strings.Split(host, ",")
	p.AddHost(parts[0], offer, labels(parts[1:]...)...)
}

func labels(pairs ...string) (all []*musterv1.Label) {
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		all = append(all, &musterv1.Label{Key: key, Value: value})
	}
	return all
}

// request is a world with its creator.
type request struct {
	*musterv1.WorldSpec
	team, user string
}

type option func(*request)

func newRequest(name string, ranks int, options ...option) request {
	r := request{WorldSpec: &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{uint32(ranks)}}, Exec: &musterv1.Exec{Program: "train"},
		Resources: &musterv1.Resources{},
	}}
	for _, o := range options {
		o(&r)
	}
	return r
}

func (p *pool) create(name string, ranks int, options ...option) {
	r := newRequest(name, ranks, options...)
	p.Create(r.team, r.user, r.WorldSpec)
}

func perHost(n int) option          { return func(r *request) { r.ProcsPerHost = uint32(n) } }
func gpus(n int) option             { return func(r *request) { r.Resources.Gpus = proto.Uint32(uint32(n)) } }
func gibibytes(n int) option        { return func(r *request) { r.Resources.MemoryBytes = uint64(n) << 30 } }
func limit(d time.Duration) option  { return func(r *request) { r.TimeLimitNs = int64(d) } }
func priority(n int) option         { return func(r *request) { r.Priority = int32(n) } }
func port(n uint32) option          { return func(r *request) { r.Exec.MasterPort = n } }
func on(label string) option        { return func(r *request) { r.On = labels(label) } }
func same(key string) option        { return func(r *request) { r.Same = key } }
func user(team, name string) option { return func(r *request) { r.team, r.user = team, name } }
func team(name string) option       { return user(name, "user-of-"+name) }
func preemptible(r *request)        { r.Preemptible = true }
func distinct(r *request)           { r.DistinctHosts = true }

func restarts(ranks musterv1.RestartPolicy_Ranks, pause time.Duration) option {
	return func(r *request) {
		r.Restart = &musterv1.RestartPolicy{Ranks: ranks, MaxRestarts: 3, PauseNs: int64(pause), MaxPauseNs: int64(4 * pause)}
	}
}

func quota(gpus int) *musterv1.TeamLimits {
	return &musterv1.TeamLimits{Gpus: proto.Uint32(uint32(gpus))}
}

// places returns those of a world in the order of their ranks, such as "a:4 b:3".
func (p *pool) places(world string) string {
	var all []string
	for _, place := range p.World(world).Places {
		host, _ := p.State.PoolHost(place.Host)
		all = append(all, fmt.Sprint(host.Name, ":", place.Room.Slots))
	}
	return strings.Join(all, " ")
}

func (p *pool) has(world, places string) {
	p.t.Helper()
	require.Equal(p.t, places, p.places(world), "the places of %s", world)
}

// queue returns the waiting worlds in their order.
func (p *pool) queue() (worlds []string) {
	for _, w := range p.Result.Queue {
		worlds = append(worlds, w.Record().World)
	}
	return worlds
}

func (p *pool) position(world string) int {
	p.t.Helper()
	require.Contains(p.t, p.queue(), world)
	return slices.Index(p.queue(), world)
}

func (p *pool) waits(world, why string) {
	p.t.Helper()
	require.Equal(p.t, why, p.Result.Why(p.position(world)))
}

// startsIn returns the time until the reservation of a world.
func (p *pool) startsIn(world string) time.Duration {
	p.t.Helper()
	atNs, ok := p.Result.Queue[p.position(world)].Reservation()
	require.True(p.t, ok, "%s has no reservation", world)
	return time.Duration(atNs - p.ClockNs)
}

// victims returns the worlds that were stopped during do, by name.
func (p *pool) victims(do func()) []string {
	stopped := map[string]bool{}
	p.OnStop = func(world string) { stopped[world] = true }
	do()
	p.OnStop = nil
	return slices.Sorted(maps.Keys(stopped))
}
