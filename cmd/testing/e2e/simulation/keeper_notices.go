package simulation

import (
	"context"
	"encoding/json"
	"path"
	"syscall"
	"time"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/host/collectives"
	hostmachine "muster/cmd/internal/host/machine"
	"muster/cmd/testing/e2e/workload"
)

// This file has what a program exchanges with its agent past its keeper.

// stopAnnounced fails if a batch node is stopped by an order before it has the reason.
const stopAnnounced workload.Check = "stop-announced"

// checkInbox is called for each stop. A simulated batch node is its own script, and has no steps.
func (k *rankKeeper) checkInbox(stop keeperOrder) {
	var node batchnode.Config
	isNode := json.Unmarshal([]byte(k.getenv(batchnode.ConfigVariable)), &node) == nil
	isOrdered := stop.delay == 0 // see keeperHold.StopNow
	if !isNode || !isOrdered || k.dirRemoved.Load() {
		return
	}
	h := k.host
	h.cluster.record.Reach(nodeStopped, h.name)
	if _, err := h.files.get(node.Inbox); err != nil {
		h.cluster.record.Failf(stopAnnounced, time.Now(), []string{h.name}, "%s stops the node of %s without a notice", h.name, k.spec.Claim)
	}
}

// Tell drops a notice that the inbox has refused, since a simulated batch node reads none.
func (*keeperHold) Tell([]byte) {}

func (m *agentMachine) WatchCollectives(_ context.Context, socket string, _ *syscall.Credential) hostmachine.Collectives {
	k, found := m.keeperOf.Load(path.Dir(socket))
	if !found {
		return &collectives.Watch{}
	}
	return &actedCollectives{keeper: k.(*rankKeeper)}
}

// actedCollectives completes a collective with each report of its program.
type actedCollectives struct {
	collectives.Watch
	keeper *rankKeeper
}

func (c *actedCollectives) Life() collectives.Life {
	const steadyAfter = 3
	signs := c.keeper.writes.Load()
	return collectives.Life{Signs: signs, IsActive: signs > 0, IsSteady: signs >= steadyAfter}
}
