package inprocess

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

// hoursUntil rounds the time until a start to hours. An unknown start gives -1.
func hoursUntil(unixMs int64) int {
	if unixMs == 0 {
		return -1
	}
	return int(time.Until(time.UnixMilli(unixMs)).Round(time.Hour).Hours())
}

// lateStarts returns the hours until the late start of each job that has a forecast.
func lateStarts(t *testing.T, cl *client.Client) map[string]int {
	t.Helper()
	list, err := cl.Cluster().ListJobs(Soon(t), &musterv1.ListJobsRequest{Brief: true, Forecast: true})
	require.NoError(t, err)
	hours := map[string]int{}
	for _, job := range list.Jobs {
		if job.Forecast != nil {
			hours[job.Job] = hoursUntil(job.Forecast.LateUnixMs)
		}
	}
	return hours
}

// hourRole is a role that needs all four GPUs of a GPUHost for an hour.
func hourRole(name string) *musterv1.RoleSpec {
	return &musterv1.RoleSpec{Name: name, World: job("", 4, limited(time.Hour)).Spec}
}

func forecastRuns(c *Cluster) (runs uint64) {
	for _, m := range c.Members {
		runs += m.Node.System().Stats().Forecasts
	}
	return runs
}

func TestForecast_CoversEachKindOfJob(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		JoinGPUHost(t, c, "a")
		submit(t, cl, "runs", 4, limited(time.Hour))
		submit(t, cl, "plain", 4, limited(time.Hour))
		for _, spec := range []*musterv1.JobSpec{
			{Job: "roles", Roles: []*musterv1.RoleSpec{hourRole("trainer")}},
			{Job: "sweep", Roles: []*musterv1.RoleSpec{hourRole("task")}, Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 2}}, AtOnce: 1}},
			{Job: "after", Roles: []*musterv1.RoleSpec{hourRole("main")}, After: []*musterv1.Dependency{{Name: "sweep", AnyEnd: true}}},
		} {
			_, err := cl.Cluster().SubmitJob(Soon(t), &musterv1.SubmitJobRequest{Spec: spec})
			require.NoError(t, err)
		}
		submit(t, cl, "huge", 5, limited(time.Hour))

		_, err := cl.Cluster().ListJobs(Soon(t), &musterv1.ListJobsRequest{})
		require.NoError(t, err)
		require.Nil(t, queueOf(t, cl).Worlds[0].Forecast)
		whyWaiting(t, cl, "plain")
		require.Zero(t, forecastRuns(c), "the calls of released clients start no run")

		want := map[string]int{"plain": 1, "roles": 2, "sweep": 3, "after": 6}
		require.Equal(t, want, lateStarts(t, cl))
		for _, m := range c.Members {
			views, err := musterv1grpc.NewJobServiceClient(c.Conn(m)).Jobs(Soon(t), &musterv1.JobsRequest{Job: "after", Forecast: true})
			require.NoError(t, err)
			require.Equal(t, 6, hoursUntil(views.Jobs[0].Forecast.GetStartUnixMs()))
		}
		for world, hours := range map[string]int{"plain": 1, "sweep-2": 5, "runs": -1, "huge": -1} {
			explained, err := cl.Cluster().Explain(Soon(t), &musterv1.ExplainRequest{World: world, Forecast: true})
			require.NoError(t, err)
			require.Equal(t, hours, hoursUntil(explained.Forecast.GetExpectedUnixMs()), world)
		}

		var saved bytes.Buffer
		_, err = cl.Cluster().SaveState(Soon(t), &saved, false)
		require.NoError(t, err)
		old := c.Leader()
		c.Kill(old)
		c.Leader()
		require.Equal(t, want, lateStarts(t, cl), "from the next leader")
		c.Start(old)

		StopWorld(t, cl, "plain")
		require.Equal(t, map[string]int{"roles": 1, "sweep": 2, "after": 5}, lateStarts(t, cl), "a read sees the write before it")
		submit(t, cl, "later", 1, limited(time.Hour))
		require.Contains(t, lateStarts(t, cl), "later")
		_, err = cl.Cluster().RestoreState(Soon(t), &saved, false)
		require.NoError(t, err)
		c.Eventually("the forecasts of the restored state", func() bool {
			starts := lateStarts(t, cl)
			_, hasLater := starts["later"]
			return !hasLater && starts["after"] == 5 // plain stays stopped
		})
	})
}

func TestForecastJob_AnswersAsASubmissionWould(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		root := c.Client()
		ann := c.ClientAs(c.Identity("ann", Operator, "red"), "ann")
		bob := c.ClientAs(c.Identity("bob", Operator, "blue"), "bob")
		reader := c.ClientAs(c.Identity("cat", musterv1.Grant_ROLE_READER, "red"), "cat")
		JoinGPUHost(t, c, "a")
		ask := func(cl *client.Client, world *musterv1.UpsertWorldRequest) (*musterv1.ForecastJobResponse, error) {
			q := &musterv1.ForecastJobRequest{Submission: &musterv1.ForecastJobRequest_World{World: world}, Advise: true}
			return cl.Cluster().ForecastJob(Soon(t), q)
		}
		whatIf := func(world *musterv1.UpsertWorldRequest) *musterv1.ForecastJobResponse {
			answer, err := ask(ann, world)
			require.NoError(t, err)
			return answer
		}
		refusal := func(cl *client.Client, world *musterv1.UpsertWorldRequest) musterv1.Reason {
			_, err := ask(cl, world)
			return Reason(err)
		}
		require.True(t, whatIf(job("new", 4)).StartsNow)

		submit(t, bob, "runs", 3, limited(time.Hour))
		submit(t, bob, "waits", 4, limited(2*time.Hour))
		long := whatIf(job("new", 1, limited(5*time.Hour)))
		require.False(t, long.StartsNow)
		require.Equal(t, 3, hoursUntil(long.Forecast.GetLateUnixMs()))
		require.Equal(t, "a", long.Hosts)
		require.InDelta(t, time.Hour, long.ShorterLimitNs, float64(5*time.Minute))
		require.True(t, whatIf(job("new", 1, limited(time.Duration(long.ShorterLimitNs)))).StartsNow)
		require.Nil(t, whatIf(job("new", 5)).Forecast, "no host could run it")

		setTeam(t, root, "red", &musterv1.TeamLimits{MaxTimeNs: int64(time.Hour), Gpus: proto.Uint32(4)})
		_, refused := ann.Cluster().UpsertWorld(Soon(t), job("new", 1, limited(2*time.Hour)))
		require.Error(t, refused)
		require.Equal(t, Reason(refused), refusal(ann, job("new", 1, limited(2*time.Hour))))
		require.Equal(t, musterv1.Reason_REASON_NOT_ALLOWED, refusal(ann, job("new", 1, priority(1))))
		require.Equal(t, musterv1.Reason_REASON_NOT_ALLOWED, refusal(reader, job("new", 1)))
		require.Equal(t, musterv1.Reason_REASON_INVALID, refusal(ann, nil))
		require.Equal(t, musterv1.Reason_REASON_INVALID, refusal(ann, job("no name", 1)))

		after := func(name string) error {
			spec := &musterv1.JobSpec{Job: "new", Roles: []*musterv1.RoleSpec{hourRole("main")}, After: []*musterv1.Dependency{{Name: name}}}
			submission := &musterv1.ForecastJobRequest_Job{Job: &musterv1.SubmitJobRequest{Spec: spec}}
			_, err := ann.Cluster().ForecastJob(Soon(t), &musterv1.ForecastJobRequest{Submission: submission})
			return err
		}
		require.Error(t, after("runs"))
		require.Equal(t, Reason(after("none")), Reason(after("runs")), "the job of another team seems not to exist")

		require.Empty(t, lateStarts(t, ann))
		require.Equal(t, map[string]int{"waits": 1}, lateStarts(t, root), "nothing was created")
	})
}

func TestForecastJob_SaysWhyAJobHasNoStart(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ann := c.ClientAs(c.Identity("ann", Operator, "red"), "ann")
		JoinGPUHost(t, c, "a")
		submit(t, ann, "endless", 1)
		submit(t, ann, "ends", 1, limited(time.Hour))
		world := func(gpus uint32, change func(*musterv1.UpsertWorldRequest)) *musterv1.ForecastJobRequest {
			q := job("new", gpus)
			change(q)
			return &musterv1.ForecastJobRequest{Submission: &musterv1.ForecastJobRequest_World{World: q}}
		}
		plain := func(*musterv1.UpsertWorldRequest) {}
		eightOnOneHost := func(q *musterv1.UpsertWorldRequest) { q.Spec.Resources.Gpus = proto.Uint32(8) }
		deferred := func(d *musterv1.Deferral) *musterv1.ForecastJobRequest {
			return world(1, func(q *musterv1.UpsertWorldRequest) { q.Deferral = d })
		}
		dependent := func(d *musterv1.Dependency, change func(*musterv1.UpsertWorldRequest)) *musterv1.ForecastJobRequest {
			role := job("", 1)
			change(role)
			spec := &musterv1.JobSpec{Job: "new", Roles: []*musterv1.RoleSpec{{Name: "main", World: role.Spec}}, After: []*musterv1.Dependency{d}}
			return &musterv1.ForecastJobRequest{Submission: &musterv1.ForecastJobRequest_Job{Job: &musterv1.SubmitJobRequest{Spec: spec}}}
		}
		const (
			cannotRun = `^cannot run on the present hosts: no host has 8 GPUs; it would fit with --gpus 4$`
			waits     = `^would wait, and its start cannot be forecast: `
		)
		for _, test := range []struct {
			q    *musterv1.ForecastJobRequest
			note string
		}{
			{world(3, plain), `^$`},
			{world(4, plain), waits + `.*GPUs`},
			{world(1, eightOnOneHost), cannotRun},
			{dependent(&musterv1.Dependency{Name: "ends"}, eightOnOneHost), cannotRun},
			{deferred(&musterv1.Deferral{Hold: &musterv1.Hold{}}), waits + `it is held by ann until it is released$`},
			{deferred(&musterv1.Deferral{BeginUnixMs: time.Now().AddDate(0, 0, 20).UnixMilli()}), waits + `it waits for its begin time`},
			{dependent(&musterv1.Dependency{Name: "endless"}, plain), waits + `it waits for .*endless`},
			{dependent(&musterv1.Dependency{Name: "ends", OnlyFailure: true}, plain), `^would end before it starts: .*ends`},
		} {
			answer, err := ann.Cluster().ForecastJob(Soon(t), test.q)
			require.NoError(t, err)
			require.Regexp(t, test.note, answer.Note)
		}

		setTeam(t, c.Client(), "red", &musterv1.TeamLimits{MaxGpus: proto.Uint32(3)})
		_, err := ann.Cluster().ForecastJob(Soon(t), world(4, func(q *musterv1.UpsertWorldRequest) { q.Numbered = true }))
		require.Regexp(t, `^the job could never start: it needs 4 GPUs`, client.RefusalOf(err).GetMessage())
	})
}
