package inprocess

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

// jobOf returns the request for a job whose roles have one rank each.
func jobOf(name string, roles ...string) *musterv1.SubmitJobRequest {
	spec := &musterv1.JobSpec{Job: name}
	for _, role := range roles {
		spec.Roles = append(spec.Roles, &musterv1.RoleSpec{Name: role, World: program("").Spec})
	}
	return &musterv1.SubmitJobRequest{Spec: spec}
}

func stopOfJob(name string) *musterv1.ChangeJobRequest {
	return &musterv1.ChangeJobRequest{Job: name, Change: &musterv1.ChangeJobRequest_Stop_{Stop: &musterv1.ChangeJobRequest_Stop{}}}
}

// TestJob_OutlastsTheLeader: a role gets the address of another and its secret variable from a new
// leader. An array then follows the job.
func TestJob_OutlastsTheLeader(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		cluster, watch := cl.Cluster(), Watch(t, cl, &musterv1.WatchRequest{Job: "sweep"})
		q := jobOf("rl", "trainer", "rollout")
		rollout := q.Spec.Roles[1]
		rollout.After = []*musterv1.RoleCondition{{Role: "trainer", Until: musterv1.RoleCondition_UNTIL_LIVE}}
		rollout.World.Exec.Args = []string{"${trainer.address}:${trainer.port}"}
		rollout.World.Exec.Secrets = []*musterv1.SecretVariable{{Name: "KEY", Value: []byte("hunter2")}}
		q.Numbered, q.Spec.Primary = true, []string{"trainer"}
		rl, err := cluster.SubmitJob(Soon(t), q)
		require.NoError(t, err)
		q = jobOf("sweep", "task")
		q.Spec.Array, q.Spec.After = &musterv1.Array{Ranges: []*musterv1.Array_Range{{First: 7, Last: 7}}}, []*musterv1.Dependency{{Name: rl.Job}}
		_, err = cluster.SubmitJob(Soon(t), q)
		require.NoError(t, err)

		c.ReplaceLeader()
		h := JoinGPUHost(t, c, "a")
		_, err = cluster.WaitJob(Soon(t), rl.Job, 0, client.UntilLive)
		require.NoError(t, err)
		at, err := cluster.WaitAddress(Soon(t), rl.Job, "trainer", 0)
		require.NoError(t, err)
		exec := h.Runs(rl.Job + "-rollout-0")[0].Order.Exec
		require.Equal(t, []string{fmt.Sprintf("%s:%d", at.Address, at.Port)}, exec.Args)
		require.Equal(t, "hunter2", string(exec.Secrets[0].Value))

		h.Runs(rl.Job + "-trainer-0")[0].Exited(&musterv1.Exit{})
		_, err = cluster.WaitJob(Soon(t), "sweep", 0, client.UntilLive)
		require.NoError(t, err)
		c.AwaitStatus("sweep-7", Live)
		h.Runs("sweep-7")[0].Exited(&musterv1.Exit{Code: 3})
		_, err = cluster.WaitJob(Soon(t), "sweep", 0, client.UntilCompleted)
		require.ErrorAs(t, err, new(*client.JobMissed))
		tasks, err := cluster.Tasks(Soon(t), &musterv1.TasksRequest{Job: "sweep"})
		require.NoError(t, err)
		require.EqualValues(t, 3, tasks.Tasks[0].GetCode())

		worlds, err := cluster.View(Soon(t), &musterv1.ViewRequest{Job: rl.Job, IncludeEnded: true})
		require.NoError(t, err)
		require.Len(t, worlds.Worlds, 2)
		c.Eventually("the events of the array", func() bool { return len(watch.Of(musterv1.Event_KIND_WORLD_CREATED)) == 1 })
		require.NotEmpty(t, watch.Of(musterv1.Event_KIND_JOB))
		c.RequireConverged()
	})
}

func malformedJobs() []badCall {
	submit := func(change func(*musterv1.JobSpec)) func(context.Context, grpc.ClientConnInterface) error {
		return func(ctx context.Context, conn grpc.ClientConnInterface) error {
			q := jobOf("new", "a", "b")
			q.Meta = newMeta()
			change(q.Spec)
			_, err := musterv1grpc.NewJobServiceClient(conn).SubmitJob(ctx, q)
			return err
		}
	}
	change := func(q *musterv1.ChangeJobRequest) func(context.Context, grpc.ClientConnInterface) error {
		return func(ctx context.Context, conn grpc.ClientConnInterface) error {
			_, err := musterv1grpc.NewJobServiceClient(conn).ChangeJob(ctx, q)
			return err
		}
	}
	type spec = musterv1.JobSpec
	return []badCall{
		malformed("a job without a name", submit(func(s *spec) { s.Job = "" }), "spec.job", "1 to 63 runes"),
		malformed("a job with a long name", submit(func(s *spec) { s.Job = strings.Repeat("j", 63) }), "spec.job", "too long for its worlds"),
		malformed("a job without roles", submit(func(s *spec) { s.Roles = nil }), "spec.roles", "1 to 64"),
		malformed("a role without a world", submit(func(s *spec) { s.Roles[1].World = nil }), "spec.roles[1].world.exec", "no command"),
		malformed("a role without a shape", submit(func(s *spec) { s.Roles[1].World.Shape = nil }), "spec.roles[1].world.shape", "is missing"),
		malformed("a role that waits for itself", submit(func(s *spec) {
			s.Roles[0].After = []*musterv1.RoleCondition{{Role: "a", Until: musterv1.RoleCondition_UNTIL_LIVE}}
		}), "spec.roles[0].after[0]", "circle"),
		malformed("an array of 2^32 tasks", submit(func(s *spec) {
			s.Roles, s.Array = s.Roles[:1], &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 1<<32 - 1}}}
		}), "spec.array", "at most 1000000"),
		malformed("no change of a job", change(&musterv1.ChangeJobRequest{Meta: newMeta(), Job: "old"}), "change", "is missing"),
		malformed("a change of a job without meta", change(stopOfJob("old")), "meta.id", "16"),
	}
}
