package inprocess

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

func TestUpdate_HostsGetTheKeptSecrets(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "w", 1, 1, withSecret("hunter2"))
		update := func(merge bool, exec *musterv1.Exec) *musterv1.Exec {
			before := a.Run(0)
			_, err := cl.Cluster().Restart(Soon(t), &musterv1.RestartRequest{World: "w", All: true, Merge: merge, Exec: exec})
			require.NoError(t, err)
			c.Eventually("the next run", func() bool { return a.Run(0) != before })
			c.AwaitStatus("w", Live)
			return a.Run(0).Order.Exec
		}
		key, added := &musterv1.SecretVariable{Name: "KEY", Value: []byte("hunter2")}, &musterv1.SecretVariable{Name: "ADDED", Value: []byte("open sesame")}
		got := update(true, &musterv1.Exec{Secrets: []*musterv1.SecretVariable{added}})
		require.True(t, proto.Equal(&musterv1.Exec{Program: "train", Secrets: []*musterv1.SecretVariable{added, key}}, got), "%v", got)
		require.NotContains(t, string(saved(t, c)), "open sesame")

		merge := func() *musterv1.RestartRequest {
			return &musterv1.RestartRequest{World: "w", All: true, Merge: true, Exec: &musterv1.Exec{Program: "env"}}
		}
		require.Equal(t, musterv1.Reason_REASON_NOT_ALLOWED, Reason(call(t, c.ConnAs(c.Identity("bob", Reader, ""), c.Leader()), merge())))
		require.Equal(t, musterv1.Reason_REASON_NOT_FOUND, Reason(call(t, c.ConnAs(c.Identity("eve", Operator, "blue"), c.Leader()), merge())))
		for _, spoil := range []func(*musterv1.RestartRequest){
			func(q *musterv1.RestartRequest) { q.Exec = nil },
			func(q *musterv1.RestartRequest) { q.Exec.WorkingDirectory = "relative" },
			func(q *musterv1.RestartRequest) { q.ResetFields = []string{"cwd"} },
			func(q *musterv1.RestartRequest) { q.Merge, q.UnsetVariables = false, []string{"KEY"} },
		} {
			q := merge()
			spoil(q)
			require.Equal(t, musterv1.Reason_REASON_INVALID, Reason(call(t, c.Conn(c.Leader()), q)))
		}

		got = update(false, &musterv1.Exec{Program: "whole"})
		require.True(t, proto.Equal(&musterv1.Exec{Program: "whole"}, got), "without merge, the request has the whole program: %v", got)
		c.RequireConverged()
	})
}
