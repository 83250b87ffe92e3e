package server

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// leaderlessNode has only the methods that do not read the state. Any other one panics.
type leaderlessNode struct{ Node }

func (leaderlessNode) Name() string                 { return "n2" }
func (leaderlessNode) Leader() *musterv1.LeaderHint { return nil }
func (leaderlessNode) Elected() bool                { return false }
func (leaderlessNode) Problem() string              { return "its disk hangs" }

// If each retry of each host visited all hosts, the servers would have no time to elect a leader.
func TestForward_RefusesWithoutReadingTheState(t *testing.T) {
	s := &Server{cfg: Config{Node: leaderlessNode{}}}
	_, err := s.forward(t.Context(), &musterv1.JoinRequest{}, nil, func(context.Context, any) (any, error) {
		return nil, rpcstatus.New(musterv1.Reason_REASON_NOT_LEADER, "not the leader")
	})
	require.Equal(t, musterv1.Reason_REASON_NO_LEADER, rpcstatus.Refusal(err).GetReason())
	require.ErrorContains(t, err, "node n2 knows of no leader: try again in a moment (its disk hangs)")
}
