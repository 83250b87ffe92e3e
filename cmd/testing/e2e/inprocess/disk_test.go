package inprocess

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/rpcstatus"
)

// TestDiskShort_NewWaits: while the leader's disk is short of space, requests that add something
// are refused with one reason. Existing worlds and members can still be kept, read and ended, and a
// repeated request gets its answer.
func TestDiskShort_NewWaits(t *testing.T) {
	var free atomic.Int64
	const plenty, little = 1 << 40, 1 << 20
	free.Store(plenty)
	configure := func(c *node.Config) { c.FreeBytes = func() (int64, error) { return free.Load(), nil } }
	Bubble(t, configure, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		NewAgent().Join(t, c, "a")
		CreateWorld(t, cl, "w", 2)
		CreateWorld(t, cl, "ended", 1)
		member, leaves := Join(t, cl, "w", 0), Join(t, cl, "w", 1)
		_, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{Worlds: []string{"ended"}})
		require.NoError(t, err)

		api := musterv1grpc.NewSystemServiceClient(c.Conn(c.Leader()))
		answered := &musterv1.UpsertWorldRequest{Meta: &musterv1.RequestMeta{Id: bytes.Repeat([]byte{7}, 16)}, Spec: &musterv1.WorldSpec{
			World: "answered", Shape: &musterv1.Shape{Open: true},
		}}
		first, err := api.UpsertWorld(Soon(t), answered)
		require.NoError(t, err)
		answered.Meta.Issued = first.GetNumber()

		var saved bytes.Buffer
		_, err = cl.Cluster().SaveState(Soon(t), &saved, false)
		require.NoError(t, err)

		free.Store(little)
		c.Eventually("an alarm of each node", func() bool {
			status, err := cl.Cluster().Status(Soon(t), &musterv1.StatusRequest{})
			return err == nil && len(status.GetAlarms()) == 3
		})
		meta := func(id byte) *musterv1.RequestMeta {
			return &musterv1.RequestMeta{Id: bytes.Repeat([]byte{id}, 16), Issued: first.GetNumber()}
		}
		ctx := Soon(t)
		for what, ask := range map[string]func() error{
			"create": func() error {
				_, err := api.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Meta: meta(1), Spec: &musterv1.WorldSpec{World: "new", Shape: &musterv1.Shape{Open: true}}})
				return err
			},
			"uncordon": func() error {
				_, err := api.ScheduleHost(ctx, &musterv1.ScheduleHostRequest{Meta: meta(5), Host: "a"})
				return err
			},
			"restart": func() error {
				_, err := api.Restart(ctx, &musterv1.RestartRequest{Meta: meta(2), World: "w"})
				return err
			},
			"start": func() error {
				_, err := api.Start(ctx, &musterv1.StartRequest{Meta: meta(3), ExecutionId: "abcd"})
				return err
			},
			"restore": func() error {
				ctx, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				_, err := cl.Cluster().RestoreState(ctx, bytes.NewReader(saved.Bytes()), false)
				return err
			},
			"join": func() error {
				ctx, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				_, err := cl.Join(ctx, client.MemberConfig{World: "another", Key: "k"})
				return err
			},
			"host": func() error {
				_, err := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader())).Join(ctx, &musterv1.JoinRequest{
					Role: musterv1.Role_ROLE_HOST, Key: "host", Machine: "host", Host: &musterv1.HostSpec{Slots: 1},
					Nonce: bytes.Repeat([]byte{8}, 16), Issued: first.GetNumber(),
				})
				return err
			},
		} {
			require.Equal(t, musterv1.Reason_REASON_DISK, rpcstatus.Refusal(ask()).GetReason(), what)
		}
		again, err := api.UpsertWorld(ctx, answered)
		require.NoError(t, err)
		require.Equal(t, first.GetGeneration(), again.GetGeneration())
		_, err = cl.Cluster().Set(ctx, &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: "events", Value: 1000}}})
		require.NoError(t, err, "it makes the state smaller")
		schedule(t, cl, "a", musterv1.Scheduling_STATE_DRAINING)
		Join(t, cl, "w", 0) // supersedes the one that is there
		require.NoError(t, leaves.Leave(ctx))
		_, err = cl.Cluster().DeleteWorld(ctx, &musterv1.DeleteWorldRequest{World: "ended"})
		require.NoError(t, err)
		why, err := cl.Cluster().Explain(ctx, &musterv1.ExplainRequest{World: "w"})
		require.NoError(t, err)
		require.Contains(t, why.GetNotes()[len(why.GetNotes())-1], "is short of space: 1.0 MiB are free, --min-free is 256.0 MiB")
		_, err = cl.Cluster().Stop(ctx, &musterv1.StopRequest{Worlds: []string{"w"}})
		require.NoError(t, err)
		<-member.Done()

		free.Store(plenty)
		time.Sleep(2 * time.Second)
		CreateWorld(t, cl, "new", 2)
	})
}
