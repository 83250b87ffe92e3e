package inprocess

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/environ"
)

// pullingHost is a host whose pulls last until the test ends them.
type pullingHost struct {
	*Agent
	results chan error // of its pulls; closed once it has the image
	pulling atomic.Int32
	usage   atomic.Pointer[musterv1.HostUsage]
}

func joinPullingHost(t *testing.T, c *Cluster, name string) *pullingHost {
	h := &pullingHost{Agent: NewAgent(), results: make(chan error, 1)}
	cfg := h.Config(name)
	cfg.Offer.Features = []string{"image", "private", "unprivileged"}
	cfg.Fetch, cfg.Usage = h.fetch, h.usage.Load
	h.Member = JoinWith(t, c.ClientAt(name), cfg)
	return h
}

func (h *pullingHost) fetch(ctx context.Context, r *client.Rank) error {
	h.pulling.Add(1)
	defer h.pulling.Add(-1)
	h.usage.Store(&musterv1.HostUsage{Pulls: []*musterv1.HostUsage_Pull{{
		World: r.Order.Proc.World, Generation: r.Order.Generation, DoneBytes: 1 << 30, TotalBytes: 4 << 30, Trouble: planted,
	}}})
	select {
	case err := <-h.results:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func inImage(q *musterv1.UpsertWorldRequest) {
	q.Spec.DistinctHosts = true
	q.Spec.Exec = &musterv1.Exec{Image: &musterv1.Image{
		Name: planted, Digest: "sha256:" + strings.Repeat("a", 64), Mounts: []*musterv1.Mount{{Source: "/" + planted}},
	}}
}

func explanationOf(t *testing.T, cl *client.Client, world string) *musterv1.ExplainResponse {
	answer, err := cl.Cluster().Explain(Soon(t), &musterv1.ExplainRequest{World: world})
	require.NoError(t, err)
	return answer
}

func onlySummary(t *testing.T, cl *client.Client, name string) *musterv1.JobSummary {
	answer, err := cl.Cluster().ListJobs(Soon(t), &musterv1.ListJobsRequest{Patterns: []string{name}, EndedWithinNs: int64(time.Hour)})
	require.NoError(t, err)
	require.Len(t, answer.Jobs, 1)
	return answer.Jobs[0]
}

// noTimer is a virtual time that is too short for any report or delay of a host.
const noTimer = 50 * time.Millisecond

func TestImage_RanksStartTogether(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a, b := c.Client(), joinPullingHost(t, c, "a"), joinPullingHost(t, c, "b")
		CreateGang(t, cl, "w", 2, 1, inImage)
		time.Sleep(noTimer)
		require.EqualValues(t, 2, a.pulling.Load()+b.pulling.Load())
		close(a.results)
		time.Sleep(10 * time.Second)
		require.EqualValues(t, 2, explanationOf(t, cl, "w").MissingCount)
		require.Zero(t, explanationOf(t, cl, "w").OrderCount, "an order holds up those of other worlds")

		CreateGang(t, cl, "neighbour", 14, 7, nil)
		time.Sleep(noTimer)
		require.Zero(t, explanationOf(t, cl, "neighbour").MissingCount)

		close(b.results)
		time.Sleep(noTimer)
		require.Zero(t, explanationOf(t, cl, "w").MissingCount)
	})
}

func TestImage_PullEndsWithItsPlace(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *client.Client, *pullingHost){
		"cancel": func(t *testing.T, cl *client.Client, _ *pullingHost) { StopWorld(t, cl, "w") },
		"preemption": func(t *testing.T, cl *client.Client, _ *pullingHost) {
			_, err := cl.Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: "min-run", Value: 1}}})
			require.NoError(t, err)
			CreateGang(t, cl, "urgent", 16, 8, func(q *musterv1.UpsertWorldRequest) { q.Spec.Priority = 1 })
		},
		"drain": func(t *testing.T, cl *client.Client, _ *pullingHost) {
			drain := &musterv1.ScheduleHostRequest{Host: "b", State: musterv1.Scheduling_STATE_DRAINING, StopAll: true}
			_, err := cl.Cluster().ScheduleHost(Soon(t), drain)
			require.NoError(t, err)
		},
		"a peer leaves": func(t *testing.T, _ *client.Client, b *pullingHost) { require.NoError(t, b.Member.Leave(Soon(t))) },
	} {
		t.Run(name, func(t *testing.T) {
			OneNode(t, nil, func(t *testing.T, c *Cluster) {
				cl, a, b := c.Client(), joinPullingHost(t, c, "a"), joinPullingHost(t, c, "b")
				CreateGang(t, cl, "w", 2, 1, func(q *musterv1.UpsertWorldRequest) {
					inImage(q)
					q.Spec.Preemptible = true
				})
				time.Sleep(time.Second)
				require.EqualValues(t, 2, a.pulling.Load()+b.pulling.Load())
				end(t, cl, b)
				time.Sleep(noTimer)
				require.Zero(t, a.pulling.Load()+b.pulling.Load())
			})
		})
	}
}

func TestImage_ProgressIsShownAndConcealed(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		const progress, trouble = "pulls its image on a: 25% of 4.0 GiB", "; the last try failed: " + planted
		a := joinPullingHost(t, c, "a")
		ann := c.ClientAs(c.Identity("ann", musterv1.Grant_ROLE_USER, "red"), "ann")
		bob := c.ClientAs(c.Identity("bob", musterv1.Grant_ROLE_USER, "red"), "bob")
		task := &musterv1.WorldSpec{Shape: &musterv1.Shape{Dims: []uint32{1}}, Private: true}
		inImage(&musterv1.UpsertWorldRequest{Spec: task})
		_, err := ann.Cluster().SubmitJob(Soon(t), &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
			Job: "j", Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{}}}, Roles: []*musterv1.RoleSpec{{Name: "task", World: task}},
		}})
		require.NoError(t, err)
		answersTo := func(cl *client.Client) []string {
			job, err := cl.Cluster().Jobs(Soon(t), &musterv1.JobsRequest{Job: "j"})
			require.NoError(t, err)
			return []string{job.String(), onlySummary(t, cl, "j").String(), explanationOf(t, cl, "j-0").String()}
		}
		time.Sleep(10 * time.Second)
		require.Equal(t, "(entry point)", onlySummary(t, ann, "j").Command)
		for _, answer := range answersTo(ann) {
			require.Contains(t, answer, progress+trouble)
		}
		for _, answer := range answersTo(bob) {
			require.Contains(t, answer, progress)
			require.NotContains(t, answer, planted)
		}

		a.results <- fmt.Errorf("image %s: %w", planted, client.ErrRegistry)
		a.usage.Store(&musterv1.HostUsage{NoImages: "install nsenter"})
		time.Sleep(10 * time.Second)
		require.EqualValues(t, fsm.ExitHostFault, onlySummary(t, ann, "j").ExitCode)
		require.NotContains(t, fmt.Sprint(answersTo(bob)), planted)
		hosts, err := ann.Cluster().Hosts(Soon(t), &musterv1.HostsRequest{})
		require.NoError(t, err)
		require.Equal(t, "install nsenter", hosts.Hosts[0].NoImages)
		require.Empty(t, hosts.Hosts[0].Failures)
	})
}

func TestImage_UpdateKeepsTheLogin(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinPullingHost(t, c, "a")
		close(a.results)
		c.LiveGang(t, cl, "w", 1, 1, func(q *musterv1.UpsertWorldRequest) {
			inImage(q)
			q.Spec.Exec.Secrets = []*musterv1.SecretVariable{{Name: environ.ImageCredentials, Value: []byte("login")}}
		})
		_, err := cl.Cluster().Restart(Soon(t), &musterv1.RestartRequest{World: "w", All: true, Exec: &musterv1.Exec{Program: "new"}})
		require.NoError(t, err)
		time.Sleep(noTimer)
		exec := a.Run(0).Order.Exec
		require.Equal(t, "new", exec.Program)
		require.Len(t, exec.Secrets, 1)
		require.Equal(t, "login", string(exec.Secrets[0].Value))
	})
}
