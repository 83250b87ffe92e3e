package forecast

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const (
	gpusPerHost = 4
	// grace is the default time to stop, which the programs of a cluster use up.
	grace = 30 * time.Second
)

// cluster is a real state and scheduler in virtual time. Its hosts answer real orders, so it shares
// none of the shortcuts of a rehearsal. Each world completes at its limit, unless it is requeued.
type cluster struct {
	*fsmtest.Pool
	t       testing.TB
	callers map[string]*musterv1.Caller
	// starts has the times at which each world has started, by name.
	starts map[string][]int64
	ends   map[int64][]string
}

func newCluster(t testing.TB, hosts int, settings *musterv1.Settings) *cluster {
	c := &cluster{
		Pool: fsmtest.NewPool(settings), t: t,
		callers: map[string]*musterv1.Caller{}, starts: map[string][]int64{}, ends: map[int64][]string{},
	}
	c.OnStart, c.StopTakes = c.started, grace
	for i := range hosts {
		c.AddHost(fmt.Sprint("host", i), fsmtest.GPUHost(gpusPerHost, gpusPerHost))
	}
	return c
}

func (c *cluster) started(world string) {
	c.starts[world] = append(c.starts[world], c.ClockNs)
	rec := c.World(world).Record
	if rec.Spec.TimeLimitNs == 0 || rec.Requeues < rec.Spec.RequeueAtLimit {
		return
	}
	leftNs := max(rec.Spec.TimeLimitNs-fsm.TimeUsed(rec, c.ClockNs), 0)
	c.ends[c.ClockNs+leftNs] = append(c.ends[c.ClockNs+leftNs], world)
	c.After(time.Duration(leftNs), c.completeDue)
}

// completeDue completes all worlds that are at their limits, before the scheduler plans.
func (c *cluster) completeDue() {
	c.Manual = true
	for _, world := range c.ends[c.ClockNs] {
		rec := c.World(world).Record
		if rec != nil && c.Runs(world) && fsm.TimeUsed(rec, c.ClockNs) >= rec.Spec.TimeLimitNs {
			c.Exit(world, 0)
		}
	}
	delete(c.ends, c.ClockNs)
	c.Manual = false
	c.Settle()
}

// dateIn returns a date of the wall clock, and writes an entry then, as a leader would.
func (c *cluster) dateIn(d time.Duration) (unixMs int64) {
	atMs := (c.ClockNs + int64(d)) / millisecond
	c.After(time.Duration(atMs*millisecond-c.ClockNs), func() {
		c.Do(&musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}})
	})
	return atMs + c.AheadMs
}

// as returns a caller, whose team is the first letter of its name.
func (c *cluster) as(user string) *musterv1.Caller {
	if c.callers[user] == nil {
		hash := sha256.Sum256([]byte(user))
		grant := &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR, Team: user[:1]}
		invite := &musterv1.InviteRequest{Meta: c.Meta(), Name: user, Grant: grant, TokenHash: hash[:]}
		c.Do(&musterv1.Command{Caller: &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT}, Body: &musterv1.Command_Invite{Invite: invite}})
		c.callers[user] = c.State.Identify(hash[:])
	}
	return c.callers[user]
}

func (c *cluster) world(user string, spec *musterv1.WorldSpec) *musterv1.Command {
	caller := c.as(user)
	return &musterv1.Command{Caller: caller, Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{Meta: c.Meta(), Spec: spec}}}
}

func (c *cluster) job(user string, spec *musterv1.JobSpec) *musterv1.Command {
	caller := c.as(user)
	return &musterv1.Command{Caller: caller, Body: &musterv1.Command_SubmitJob{SubmitJob: &musterv1.SubmitJobRequest{Meta: c.Meta(), Spec: spec}}}
}

// submit applies a submission, and returns its generation.
func (c *cluster) submit(command *musterv1.Command) uint64 {
	out := c.Do(command)[0]
	return out.GetUpsertWorld().GetGeneration() + out.GetSubmitJob().GetGeneration()
}

// complete runs a world for some time, so that the history has it.
func (c *cluster) complete(user string, spec *musterv1.WorldSpec, d time.Duration) {
	c.submit(c.world(user, spec))
	c.Run(d)
	c.Exit(spec.World, 0)
}

func (c *cluster) drain(host string, in time.Duration, backfill bool) {
	c.Do(&musterv1.Command{Body: &musterv1.Command_ScheduleHost{ScheduleHost: &musterv1.ScheduleHostRequest{
		Meta: c.Meta(), Host: host, State: musterv1.Scheduling_STATE_DRAINING, ByNs: int64(in), Backfill: backfill,
	}}})
}

// allow raises the limit of a user's GPUs for some time.
func (c *cluster) allow(user string, gpus int, d time.Duration) {
	c.as(user)
	d = d.Truncate(time.Millisecond)
	c.dateIn(d)
	allow := &musterv1.SetTeamRequest_Allow{User: user, MaxGpus: proto.Uint32(uint32(gpus)), ForNs: int64(d)}
	request := &musterv1.SetTeamRequest{Meta: c.Meta(), Team: user[:1], Allow: allow}
	c.Do(&musterv1.Command{Body: &musterv1.Command_SetTeam{SetTeam: request}})
}

func (c *cluster) forecast() *Forecast {
	f, err := Run(Take(c.State, c.ClockNs).After(c.Result), nil)
	require.NoError(c.t, err)
	return f
}

func (c *cluster) try(submit *musterv1.Command) *Trial {
	trial, err := Try(TakeWith(c.State, c.ClockNs, submit), nil)
	require.NoError(c.t, err)
	return trial
}

// unknown stands for a time that a forecast leaves empty.
const unknown = time.Duration(-1)

// waits returns the expected and the late wait, from now.
func (c *cluster) waits(times Times) [2]time.Duration {
	waits := [2]time.Duration{unknown, unknown}
	for i, atNs := range []int64{times.ExpectedNs, times.LateNs} {
		if atNs != 0 {
			waits[i] = time.Duration(atNs - c.ClockNs).Round(time.Second)
		}
	}
	return waits
}

func waits(expected, late time.Duration) [2]time.Duration { return [2]time.Duration{expected, late} }

// spec returns a world with a GPU for each rank.
func spec(name string, gpus int, limit time.Duration) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{uint32(gpus)}}, TimeLimitNs: int64(limit),
		Exec: &musterv1.Exec{Program: "train"}, Resources: &musterv1.Resources{Gpus: proto.Uint32(1)},
	}
}

// jobOfOne returns a job with one role, whose world is w without its name.
func jobOfOne(w *musterv1.WorldSpec) *musterv1.JobSpec {
	job := &musterv1.JobSpec{Job: w.World, Roles: []*musterv1.RoleSpec{{Name: "main", World: w}}}
	w.World = ""
	return job
}

func array(w *musterv1.WorldSpec, tasks, atOnce int) *musterv1.JobSpec {
	job := jobOfOne(w)
	job.Array = &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: uint32(tasks - 1), Step: 1}}, AtOnce: uint32(atOnce)}
	return job
}
