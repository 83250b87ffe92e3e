package inprocess

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestForecast_OtherTeamsSeeTheStartsAroundHeldAndDelayedJobs(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ann := c.ClientAs(c.Identity("ann", Operator, "red"), "ann")
		bob := c.ClientAs(c.Identity("bob", Operator, "blue"), "bob")
		JoinGPUHost(t, c, "a")
		names := map[uint64]string{}
		create := func(cl *client.Client, name string, deferral *musterv1.Deferral) {
			q := job(name, 4, limited(time.Hour))
			q.Deferral = deferral
			created, err := cl.Cluster().UpsertWorld(Soon(t), q)
			require.NoError(t, err)
			names[created.Generation] = name
		}
		create(ann, "runs", nil)
		create(ann, "held", &musterv1.Deferral{Hold: &musterv1.Hold{}})
		create(ann, "soon", &musterv1.Deferral{BeginUnixMs: time.Now().Add(30 * time.Minute).UnixMilli()})
		create(ann, "later", &musterv1.Deferral{BeginUnixMs: time.Now().Add(5 * time.Hour).UnixMilli()})
		create(bob, "own", nil)

		// requireStarts compares the hours until the late starts in both of bob's listings.
		requireStarts := func(want map[string]int) {
			t.Helper()
			queue, err := bob.Cluster().Queue(Soon(t), &musterv1.QueueRequest{WithPool: true, Overview: true, Forecast: true})
			require.NoError(t, err)
			inQueue := map[string]int{}
			for _, row := range slices.Concat(queue.Worlds, queue.Deferred) {
				name := names[row.Generation]
				require.Equal(t, name == "own", row.World != "", name)
				inQueue[name] = hoursUntil(row.Forecast.GetLateUnixMs())
			}
			require.Equal(t, want, inQueue)

			list, err := bob.Cluster().ListJobs(Soon(t), &musterv1.ListJobsRequest{WithPool: true, Forecast: true})
			require.NoError(t, err)
			inList := map[string]int{}
			for _, row := range list.Jobs {
				if name := names[row.Generation]; name != "runs" {
					inList[name] = hoursUntil(row.Forecast.GetLateUnixMs())
				}
			}
			require.Equal(t, want, inList)
		}
		requireStarts(map[string]int{"own": 1})

		changes := []*musterv1.SettingChange{{Name: "visibility", List: "pool"}}
		_, err := c.Client().Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: changes})
		require.NoError(t, err)
		requireStarts(map[string]int{"own": 1, "soon": 2, "later": 5, "held": -1})

		StopWorld(t, bob, "own")
		requireStarts(map[string]int{"soon": 1, "later": 5, "held": -1})
	})
}
