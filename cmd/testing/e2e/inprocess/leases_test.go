package inprocess

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

var someLease = []byte("0123456789abcdef")

// holdLease holds someLease under each leader, until hangUp.
func holdLease(t *testing.T, caller *client.Client) (hangUp func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			_ = caller.Cluster().Attend(ctx, &musterv1.AttendRequest{Lease: someLease}, func() {})
			time.Sleep(100 * time.Millisecond)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

func TestLease_KeepsAJobInEachPhaseOnlyForItsOwner(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		ann, bob := c.ClientAs(c.Identity("ann", Operator, "red"), "ann"), c.ClientAs(c.Identity("bob", Operator, "red"), "bob")
		JoinGPUHost(t, c, "a")
		submit(t, ann, "first", 5)
		for _, q := range []*musterv1.UpsertWorldRequest{job("runs", 1), job("waits", 5), job("detached", 1)} {
			q.Spec.Lease = &musterv1.CallerLease{Id: someLease, UntilStarted: q.Spec.World != "runs"}
			_, err := ann.Cluster().UpsertWorld(Soon(t), q)
			require.NoError(t, err)
		}
		role := &musterv1.RoleSpec{Name: "main", World: job("", 1).Spec}
		role.World.Lease = &musterv1.CallerLease{Id: someLease}
		_, err := ann.Cluster().SubmitJob(Soon(t), &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
			Job: "depends", After: []*musterv1.Dependency{{Name: "first"}}, Roles: []*musterv1.RoleSpec{role},
		}})
		require.NoError(t, err)
		ended := func() (names []string) {
			for _, name := range []string{"first", "runs", "waits", "detached", "depends"} {
				found, err := ann.Cluster().FindJob(Soon(t), &musterv1.FindJobRequest{Name: name})
				require.NoError(t, err)
				if found.Job.EndedUnixMs != 0 {
					require.Contains(t, found.Job.Reason, "its caller has gone")
					names = append(names, name)
				}
			}
			return names
		}
		hangUp := holdLease(t, ann)
		defer hangUp()
		defer holdLease(t, bob)()
		server := c.Leader()
		c.Kill(server)
		time.Sleep(2 * time.Minute)
		c.Start(server)
		death := &musterv1.AttendRequest{Lease: someLease, End: musterv1.AttendRequest_END_KILLED}
		require.NoError(t, bob.Cluster().Attend(Soon(t), death, func() {}))
		time.Sleep(70 * time.Second)
		require.Empty(t, ended())
		hangUp()
		time.Sleep(6 * time.Second)
		require.Equal(t, []string{"runs"}, ended())
		time.Sleep(time.Minute)
		require.Equal(t, []string{"runs", "waits", "depends"}, ended())
	})
}

func TestLease_KeepsACommand(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		a, ann := joinExecHost(t, c, "a", "resume"), c.Identity("ann", Operator, "")
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		hangUp := holdLease(t, c.ClientAs(ann, "companion"))
		defer hangUp()
		start := execOf("w", 0, "cat")
		start.Lease = someLease
		e := startExec(t, c.ClientAs(ann, "laptop"), start)
		requireEcho(t, e, 300_000, func() {
			defer unplug(c)()
			time.Sleep(100 * time.Second)
		})
		requireEcho(t, e, 300_001, func() {
			server := c.Leader()
			c.Kill(server)
			time.Sleep(100 * time.Second)
			c.Start(server)
		})
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 1, a.running.Load())
		hangUp()
		time.Sleep(6 * time.Second)
		require.Zero(t, a.running.Load())
	})
}

func TestLease_CommandOutlastsTheLossOfAllDisks(t *testing.T) {
	rebuilt := false
	OneNode(t, func(cfg *node.Config) { cfg.AwaitRestore = rebuilt }, func(t *testing.T, c *Cluster) {
		joinExecHost(t, c, "a", "resume")
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		ann := c.ClientAs(c.Identity("ann", Operator, ""), "laptop")
		defer holdLease(t, ann)()
		start := execOf("w", 0, "cat")
		start.Lease = someLease
		e := startExec(t, ann, start)
		requireEcho(t, e, 1, nil)
		file, server := saved(t, c), c.Leader()
		c.Kill(server)
		server.Wipe()
		time.Sleep(time.Second) // a new cluster takes its first number from the clock
		rebuilt = true
		c.Start(server)
		time.Sleep(20 * time.Second)
		require.NoError(t, restore(Soon(t), c.Client(), file))
		requireEcho(t, e, 2, nil)
	})
}
