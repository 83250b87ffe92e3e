package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestJobHistory_OutlastsTheLeader(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cluster, h := c.Client().Cluster(), JoinGPUHost(t, c, "a")
		q := jobOf("first", "main")
		q.Spec.Roles[0].World.TimeLimitNs = int64(time.Hour)
		_, err := cluster.SubmitJob(Soon(t), q)
		require.NoError(t, err)
		c.AwaitStatus("first-main-0", Live)
		q = jobOf("wide", "main")
		q.Spec.Roles[0].World.Shape = &musterv1.Shape{Dims: []uint32{1000}}
		_, err = cluster.SubmitJob(Soon(t), q)
		require.NoError(t, err)
		h.Runs("first-main-0")[0].Exited(&musterv1.Exit{Code: 3})
		_, err = cluster.WaitJob(Soon(t), "first", 0, client.UntilEnded)
		require.NoError(t, err)
		_, err = cluster.Set(Soon(t), &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: "ended-worlds"}}})
		require.NoError(t, err)

		c.ReplaceLeader()
		c.Eventually("the job is only in the history", func() bool {
			found, err := cluster.FindJob(Soon(t), &musterv1.FindJobRequest{Name: "first"})
			return err == nil && found.Job.OnlyHistory
		})
		list, err := cluster.ListJobs(Soon(t), &musterv1.ListJobsRequest{Mine: true, EndedWithinNs: int64(time.Hour)})
		require.NoError(t, err)
		require.Len(t, list.Jobs, 2)
		require.Contains(t, list.Jobs[0].Reason, "even if all hosts were idle", "the reason is that of the scheduler")
		require.EqualValues(t, 3, list.Jobs[1].ExitCode)
		require.EqualValues(t, time.Hour, list.Jobs[1].TimeLimitNs)

		for want, bad := range map[string]*musterv1.ListJobsRequest{
			"is malformed": {Patterns: []string{"a["}}, "at most 100": {Patterns: make([]string, 101)},
			"is negative": {EndedWithinNs: -1}, "next_page_token": {PageToken: "x"},
		} {
			_, err = cluster.ListJobs(Soon(t), bad)
			require.ErrorContains(t, err, want)
		}
		c.RequireConverged()
	})
}
