package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
)

func TestCanTakeOver(t *testing.T) {
	leader := raftnode.Status{Problem: "the state of n3 differs"}
	for name, c := range map[string]struct {
		voter *musterv1.NodeStatus
		can   bool
	}{
		"healthy":               {&musterv1.NodeStatus{ServerId: "n2", Ready: true}, true},
		"beside a parked voter": {&musterv1.NodeStatus{ServerId: "n2", Ready: true, Problem: leader.Problem}, true},
		"parked":                {&musterv1.NodeStatus{ServerId: "n2", Problem: "parked"}, false},
		"on probation":          {&musterv1.NodeStatus{ServerId: "n2", Ready: true, Problem: "the disk refused a write"}, false},
		"without a leader":      {&musterv1.NodeStatus{ServerId: "n2"}, false},
		"another server":        {&musterv1.NodeStatus{ServerId: "n4", Ready: true}, false},
	} {
		c.voter.DiskFreeBytes = 1 << 30
		status := &musterv1.StatusResponse{Nodes: []*musterv1.NodeStatus{c.voter}}
		require.Equal(t, c.can, canTakeOver("n2", status, leader), name)
	}
	require.False(t, canTakeOver("n2", &musterv1.StatusResponse{}, leader))
}
