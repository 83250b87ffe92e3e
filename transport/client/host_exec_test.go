package client

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// execRecorder runs commands until they must end.
type execRecorder struct{ *recorder }

func (r execRecorder) Exec(ctx context.Context, c *Command) *musterv1.ExecExit {
	r.heard.add("exec in time: %v", c.StartWithin() > 0)
	<-ctx.Done()
	return nil
}

func TestLease_Exec(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sleeper{}
		handler := execRecorder{newRecorder(&s.heard)}
		cfg := handler.host()
		cfg.Host = handler
		s.join(t, cfg)
		s.order(t, spawn(700, 0, 7))
		exec := func(id, order uint64) {
			spawn := &musterv1.ExecOrder{Id: id, Body: &musterv1.ExecOrder_Spawn{Spawn: &musterv1.ExecSpawn{Order: order}}}
			s.send(t, &musterv1.SessionResponse{Body: &musterv1.SessionResponse_Exec{Exec: spawn}})
		}
		exec(1, 700)
		exec(1, 700)
		exec(2, 699)
		s.suspend()
		exec(3, 700)
		require.Equal(t, 1, s.count("exec in time"), s.heard.all())
		require.Equal(t, 1, s.count("exec in time: true"), s.heard.all())
		require.Equal(t, 1, s.count("exit of exec: it has ended"), s.heard.all())
		require.Equal(t, 1, s.count("exit of exec: the lease of its host had ended"), s.heard.all())
	})
}
