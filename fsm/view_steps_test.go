package fsm_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func waitingSpec(name string) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, On: []*musterv1.Label{{Key: "rack", Value: "none"}},
		Exec: &musterv1.Exec{Program: "sleep", Args: []string{"ten minutes"}}, TimeLimitNs: int64(time.Hour),
	}
}

// crowdedPool has hosts, waiting worlds m-0, m-1, … of team red, and arrays. Team blue has the
// worlds a and z.
func crowdedPool(hosts, worlds, arrays int) (_ *fsmtest.Pool, blue fsm.Rights) {
	p := fsmtest.NewPool(nil)
	p.Manual = true
	for i := range hosts {
		p.AddHost(fmt.Sprint("h", i), fsmtest.GPUHost(8, 8))
	}
	p.Create("blue", "bob", waitingSpec("a"))
	for i := range worlds {
		p.Create("red", "ann", waitingSpec(fmt.Sprint("m-", i)))
	}
	p.Create("blue", "bob", waitingSpec("z"))
	for i := range arrays {
		p.Do(&musterv1.Command{Body: &musterv1.Command_SubmitJob{SubmitJob: &musterv1.SubmitJobRequest{Meta: p.Meta(), Spec: &musterv1.JobSpec{
			Job: fmt.Sprint("array", i), Roles: []*musterv1.RoleSpec{{Name: "task", World: waitingSpec("")}},
			Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{}}},
		}}}})
	}
	p.Settle()
	hash := sha256.Sum256([]byte("bob"))
	blue, _ = p.State.RightsOf(p.State.Identify(hash[:]))
	return p, blue
}

// afterEachStep returns a reader of a pool that calls a function after each step.
func afterEachStep(p *fsmtest.Pool, after func()) fsm.StepReader {
	return func(step func(*fsm.State)) error {
		step(p.State)
		after()
		return nil
	}
}

func listInSteps(read fsm.StepReader, r fsm.Rights, q *musterv1.ListJobsRequest) (*musterv1.ListJobsResponse, error) {
	l, _ := fsm.NewJobList(q, 0)
	err := read.ListJobs(r, l)
	return l.Answer(), err
}

// longReads returns reads that visit all worlds or hosts of a crowdedPool.
func longReads(blue fsm.Rights) map[string]func(fsm.StepReader) (any, error) {
	list := func(r fsm.Rights, patterns ...string) func(fsm.StepReader) (any, error) {
		return func(read fsm.StepReader) (any, error) {
			return listInSteps(read, r, &musterv1.ListJobsRequest{Patterns: patterns})
		}
	}
	return map[string]func(fsm.StepReader) (any, error){
		"all jobs":      list(fsm.AllRights()),
		"no match":      list(fsm.AllRights(), "*-final"),
		"hidden jobs":   list(blue),
		"hidden worlds": func(read fsm.StepReader) (any, error) { return read.Page(blue, &musterv1.ViewRequest{}) },
		"hosts":         func(read fsm.StepReader) (any, error) { return read.Hosts(blue, &musterv1.HostsRequest{}) },
		"pool":          func(read fsm.StepReader) (any, error) { return read.PoolStatus() },
	}
}

func TestStepReader(t *testing.T) {
	t.Parallel()
	p, blue := crowdedPool(1100, 1100, 1100)
	steps := 0
	counted := afterEachStep(p, func() { steps++ })

	for name, read := range longReads(blue) {
		t.Run(name+" releases the lock, and stops with its caller", func(t *testing.T) {
			calls := 0
			_, err := read(func(step func(*fsm.State)) error {
				calls++
				if calls > 1 {
					return context.Canceled
				}
				return counted(step)
			})
			require.ErrorIs(t, err, context.Canceled)
			require.Equal(t, 2, calls)
		})
	}
	t.Run("names are looked up", func(t *testing.T) {
		steps = 0
		byName, _ := listInSteps(counted, fsm.AllRights(), &musterv1.ListJobsRequest{Patterns: []string{"z", "m-7", "array9", "z", "no"}})
		require.Equal(t, 1, steps)
		scanned, _ := listInSteps(counted, fsm.AllRights(), &musterv1.ListJobsRequest{Patterns: []string{"[z]", `m-\7`, "a*y9"}})
		require.Len(t, byName.Jobs, 3)
		require.True(t, proto.Equal(scanned, byName))
	})
	t.Run("a waiting world has its whole summary", func(t *testing.T) {
		listed, _ := listInSteps(counted, blue, &musterv1.ListJobsRequest{})
		found, _ := p.State.FindJob(blue, &musterv1.FindJobRequest{Name: "z"})
		require.Equal(t, musterv1.Status_STATUS_PENDING, found.Job.Status)
		require.Len(t, listed.Jobs, 2)
		require.True(t, proto.Equal(found.Job, listed.Jobs[1]), listed.Jobs[1])
	})
	t.Run("a page shows one state, and its token no hidden world", func(t *testing.T) {
		for _, order := range []musterv1.ViewRequest_Order{0, musterv1.ViewRequest_ORDER_NEWEST} {
			q := &musterv1.ViewRequest{Order: order}
			page, _ := counted.Page(blue, q)
			require.Len(t, page.Answer().Worlds, 2)
			page, _ = afterEachStep(p, func() { p.Create("red", "ann", waitingSpec(fmt.Sprint("new", len(p.Log)))) }).Page(blue, q)
			require.Contains(t, page.Answer().NextPageToken, "/z/")
		}
	})
	t.Run("a host may leave between steps", func(t *testing.T) {
		hosts, _ := afterEachStep(p, sync.OnceFunc(func() { p.RemoveHost("h999") })).Hosts(blue, &musterv1.HostsRequest{})
		require.Len(t, hosts.Hosts, fsm.DefaultPage-1)
		pool, _ := counted.PoolStatus()
		require.EqualValues(t, 1099, pool.Open)
	})
}

func TestStepReader_LooksUpNamesInTheHistory(t *testing.T) {
	t.Parallel()
	steps := 0
	counted := afterEachStep(poolWithHistory(t, 6000, fiftyOwners), func() { steps++ })
	list := func(patterns ...string) *musterv1.ListJobsResponse {
		page, _ := listInSteps(counted, fsm.AllRights(), &musterv1.ListJobsRequest{Patterns: patterns, EndedWithinNs: math.MaxInt64})
		return page
	}
	byName := list("past-20", "past-7", "past-5000")
	require.Equal(t, 1, steps)
	require.Len(t, byName.Jobs, 3)
	require.True(t, proto.Equal(list("?ast-20", "past-7", "past-5000"), byName))
}

// BenchmarkStepReader also reports the longest step of each read, in its least disturbed run.
func BenchmarkStepReader(b *testing.B) {
	p, blue := crowdedPool(10_000, 10_000, 5000)
	reads := longReads(blue)
	for name, step := range map[string]func(*fsm.State){
		"view":          func(s *fsm.State) { _, _ = s.Page(fsm.AllRights(), &musterv1.ViewRequest{}) },
		"hidden arrays": func(s *fsm.State) { s.Jobs(blue, &musterv1.JobsRequest{}) },
		"no host":       func(s *fsm.State) { _, _ = s.Hosts(blue, &musterv1.HostsRequest{InTrouble: true}) },
		"number":        func(s *fsm.State) { s.FindJob(blue, &musterv1.FindJobRequest{Name: "4711"}) },
		"usage":         func(s *fsm.State) { s.Usage(blue, &musterv1.UsageRequest{}) },
		"teams":         func(s *fsm.State) { s.Teams(blue) },
		"statuses":      func(s *fsm.State) { s.JobsByStatus() },
		"GPUs out":      func(s *fsm.State) { s.GPUsOut() },
		"stragglers":    func(s *fsm.State) { s.Stragglers("") },
	} {
		reads[name] = func(read fsm.StepReader) (any, error) { return nil, read(step) }
	}
	for name, read := range reads {
		b.Run(name, func(b *testing.B) {
			var all []time.Duration
			for b.Loop() {
				longest := time.Duration(0)
				_, _ = read(func(step func(*fsm.State)) error {
					began := time.Now()
					step(p.State)
					longest = max(longest, time.Since(began))
					return nil
				})
				all = append(all, longest)
			}
			b.ReportMetric(float64(slices.Min(all).Microseconds()), "µs/lock")
		})
	}
}
