package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestAllowance_TheForecastSeesItExpire(t *testing.T) {
	withPrivateScene(t, func(t *testing.T, s *privateScene) {
		admin, bob := s.c.Client(), s.c.ClientAs(s.outsiders["colleague"], "bob")
		allow := func(lasts time.Duration) {
			s.must(admin.Cluster().SetTeam(Soon(t), &musterv1.SetTeamRequest{
				Team: "red", Allow: &musterv1.SetTeamRequest_Allow{User: "bob", Priority: 10, ForNs: int64(lasts)},
			}))
		}
		submit := func(as *client.Client, name string, priority int32) {
			q := program(name)
			q.Spec.Shape.Dims[0], q.Spec.TimeLimitNs, q.Spec.Priority = 15, int64(time.Hour), priority
			s.must(as.Cluster().UpsertWorld(Soon(t), q))
		}
		awaitFirstToStart := func(name string) {
			s.c.Eventually("a forecast in which "+name+" starts first", func() bool {
				queue, err := admin.Cluster().Queue(Soon(t), &musterv1.QueueRequest{Forecast: true})
				require.NoError(t, err)
				require.False(t, queue.Fair, "an allowance is no limit, so the order stays by age")
				urgent, earlier := queue.Worlds[0], queue.Worlds[1]
				require.Equal(t, "urgent", urgent.World)
				a, b := urgent.Forecast.GetLateUnixMs(), earlier.Forecast.GetLateUnixMs()
				return a != 0 && b != 0 && (a < b) == (name == "urgent")
			})
		}
		allow(24 * time.Hour)
		submit(s.ann, "runs", 0)
		s.c.AwaitStatus("runs", Live)
		submit(s.ann, "earlier", 0)
		submit(bob, "urgent", 10)
		awaitFirstToStart("urgent")
		allow(30 * time.Minute)
		awaitFirstToStart("earlier")
	})
}

func TestAllowance_ExpiresInAnIdleCluster(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		admin := c.Client().Cluster()
		c.Identity("bob", musterv1.Grant_ROLE_USER, "red")
		_, err := admin.SetTeam(Soon(t), &musterv1.SetTeamRequest{
			Team: "red", Allow: &musterv1.SetTeamRequest_Allow{User: "bob", Priority: 1, ForNs: int64(10 * time.Second)},
		})
		require.NoError(t, err)
		c.ReplaceLeader()
		c.Eventually("the end of the allowance", func() bool {
			teams, err := admin.Teams(Soon(t), &musterv1.TeamsRequest{})
			return err == nil && len(teams.Teams) == 0
		})
		c.RequireConverged()
	})
}
