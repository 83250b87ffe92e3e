package inprocess

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestExec_OnlyRankZeroOfMpirunLaunches(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		a := &execHost{Agent: NewAgent()}
		a.Offer.Features = []string{"mpirun"} // and not "exec"
		cfg := a.Config("a")
		cfg.Host = a
		a.Member = JoinWith(t, c.ClientAt("a"), cfg)
		create := func(world string, procs, perHost uint32, mpirun bool) *client.Client {
			CreateGang(t, c.Client(), world, procs, perHost, func(q *musterv1.UpsertWorldRequest) { q.Spec.Exec.Mpirun = mpirun })
			c.AwaitStatus(world, Live)
			return c.ClientAs(a.Pass(0), "a")
		}
		plain, other, own := create("plain", 2, 1, false), create("other", 2, 1, true), create("w", 4, 2, true)
		require.Equal(t, []uint32{2, 2}, a.Run(0).Order.MpirunSlots)
		launch := func(world string, rank uint32) *musterv1.ExecStart {
			q := execOf(world, rank, "orted")
			q.Launch = "1"
			return q
		}
		for name, row := range map[string]struct {
			caller *client.Client
			start  *musterv1.ExecStart
			want   musterv1.Reason
		}{
			"rank 0":                     {own, launch("w", 2), 0},
			"rank 0, in its own place":   {own, launch("w", 0), notFound},
			"rank 0, in a sleeping rank": {own, launch("w", 3), notFound},
			"rank 0, in no rank":         {own, launch("w", 4), notFound},
			"rank 0, without a launch":   {own, execOf("w", 2, "ls"), notAllowed},
			"a held rank":                {c.ClientAs(a.Pass(2), "a"), launch("w", 2), notAllowed},
			"rank 0 of another world":    {other, launch("w", 2), notFound},
			"rank 0 without mpirun":      {plain, launch("plain", 1), notAllowed},
			"root":                       {c.Client(), launch("w", 2), notAllowed},
			"a reader":                   {c.ClientAs(c.Identity("rita", Reader, ""), "rita"), launch("w", 2), notAllowed},
		} {
			e, err := row.caller.Cluster().Exec(Soon(t), row.start)
			if err == nil {
				_, err = readExec(t, e)
			}
			require.Equal(t, row.want, client.RefusalOf(err).GetReason(), "%s: %v", name, err)
		}
		require.EqualValues(t, 1, a.started.Load())
		require.Empty(t, execEvents(t, c.Client(), "w"))

		update := &musterv1.RestartRequest{World: "plain", All: true, Exec: &musterv1.Exec{Program: "mpirun", Mpirun: true}}
		_, err := c.Client().Cluster().Restart(Soon(t), update)
		require.ErrorContains(t, err, "cannot get --mpirun")
	})
}
