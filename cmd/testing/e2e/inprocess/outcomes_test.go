package inprocess

import (
	"bytes"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// TestRunAgain_KeepsSecretVariables: they outlive the end of the world and the cluster's secret.
func TestRunAgain_KeepsSecretVariables(t *testing.T) {
	next := tlsconf.NewSecret()
	path := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()))
	OneNode(t, func(cfg *node.Config) {
		cfg.Keys = tlsconf.FileKeyring(path)
		require.NoError(t, cfg.Keys.Reload())
	}, func(t *testing.T, c *Cluster) {
		CreateGang(t, c.Client(), "w", 2, 2, withSecret("hunter2"))
		StopWorld(t, c.Client(), "w")
		require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()+"\n"+next.Text()))
		time.Sleep(2 * time.Second)
		c.Access = client.Config{Keys: tlsconf.NewKeyring(next)}
		_, err := c.Leader().Node.System().Propose(Soon(t), &musterv1.Command{
			Caller: rootCaller, Body: &musterv1.Command_Rotate{Rotate: &musterv1.RotateRequest{Fingerprint: next.Fingerprint()}},
		})
		require.NoError(t, err)
		time.Sleep(time.Second)
		require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.RetireRequest{Anyway: true}))
		require.Empty(t, c.World("w").Spec.Exec.Secrets[0].Sealed)

		a := NewAgent().Join(t, c, "a")
		_, err = c.Client().Cluster().RunAgain(Soon(t), "w")
		require.NoError(t, err)
		c.AwaitStatus("w", Live)
		require.Equal(t, "hunter2", string(a.Run(0).Order.Exec.Secrets[0].Value))
		require.Equal(t, 1, bytes.Count(saved(t, c), next.Seal("w", "KEY", []byte("hunter2"))), "only the last generation has it")

		other := program("w")
		other.Again = true
		require.Equal(t, musterv1.Reason_REASON_INVALID, Reason(call(t, c.Conn(c.Leader()), other)))
	})
}

func TestRanks_OfAFailedJob(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		a := NewAgent().Join(t, c, "node-a")
		generation := CreateGang(t, c.Client(), "w", 4, 4, nil)
		c.AwaitStatus("w", Live)
		a.Run(2).Exited(&musterv1.Exit{Code: 17, LastLines: "no data"})
		c.AwaitStatus("w", Failed)
		c.Kill(c.Leader())
		require.Equal(t, "no data", c.Proc("w", 2).Assignment.Exit.LastLines)
		_, err := c.Client().Cluster().RunAgain(Soon(t), "w")
		require.NoError(t, err)
		c.AwaitStatus("w", Live)
		reader := c.ClientAs(c.Identity("eve", Reader, ""), "eve").Cluster()
		for generation, want := range map[uint64]string{generation: "0-1, 3 Stopped; 2 Failed; ", 0: "0-3 Alive; "} {
			r, err := reader.Ranks(Soon(t), &musterv1.RanksRequest{World: "w", Generation: generation, Machines: true})
			require.NoError(t, err)
			got := ""
			for _, g := range r.Groups {
				got += fmt.Sprintf("%s %s; ", id.FormatRuns(g.Ranks), fsm.HealthName(g.Health))
			}
			require.Equal(t, want, got)
			require.Equal(t, "node-a", r.Machines[0].Name)
		}
		for text, want := range map[string]int{"de-a": 1, "de-b": 0} {
			r, err := reader.Hosts(Soon(t), &musterv1.HostsRequest{NameContains: text})
			require.NoError(t, err)
			require.Len(t, r.Hosts, want)
		}
	})
}

func TestAges_IncludeTimeWithoutALeader(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		CreateWorld(t, c.Client(), "w", 2)
		Join(t, c.Client(), "w", 0)
		Join(t, c.ClientAt("cut"), "w", 1)
		time.Sleep(5 * time.Second)
		c.Network.Isolate("cut")
		heard := c.Proc("w", 1).ReportUnixMs
		c.Kill(c.Members...)
		time.Sleep(20 * time.Second)
		c.Start(c.Members...)
		c.AwaitExpiry("w", 1)
		view := c.View()
		alive, expired := view.Worlds[0].Procs[0], view.Worlds[0].Procs[1]
		require.InDelta(t, time.Now().UnixMilli(), view.NowUnixMs, 100)
		require.InDelta(t, view.NowUnixMs, alive.ReportUnixMs, 3000)
		require.InDelta(t, heard, expired.ReportUnixMs, 100)
		require.Equal(t, view.Worlds[0].Condition.SinceUnixMs, expired.SinceUnixMs)
	})
}

func TestRequests_ForAnEarlierGeneration(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ann, root := c.ConnAs(c.Identity("ann", Operator, "red"), c.Leader()), c.Conn(c.Leader())
		create := program("w")
		create.ReplaceEnded = true
		require.NoError(t, call(t, ann, create))
		StopWorld(t, c.Client(), "w")
		require.NoError(t, call(t, root, create))
		require.NoError(t, call(t, ann, &musterv1.RanksRequest{World: "w", Generation: 1}))
		require.Error(t, call(t, ann, &musterv1.RanksRequest{World: "w", Generation: 2}))
		require.ErrorContains(t, call(t, root, &musterv1.RestartRequest{World: "w", All: true, Generation: 1}), "generation 2 now")

		StopWorld(t, c.Client(), "w")
		again := &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "w"}, Again: true, EndedGeneration: 1}
		require.ErrorContains(t, call(t, root, again), "generation 2 now")
		again.EndedGeneration = 2
		require.NoError(t, call(t, root, again))
	})
}
