package node

import (
	"time"

	"muster/cmd/internal/node/metrics"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// sampleTeams returns the teams by name. It adds up their usage outside the state's lock.
func (n *Node) sampleTeams() map[string]*metrics.Team {
	var views []*musterv1.TeamView
	var usage func() *musterv1.UsageResponse
	period := &musterv1.UsageRequest{SinceUnixMs: time.Now().Add(-metrics.UsagePeriod).UnixMilli()}
	n.raft.Read(func() {
		views = n.machine.state.Teams(fsm.AllRights())
		usage = n.machine.state.Usage(fsm.AllRights(), period).Answer
	})
	return metrics.Teams(views, n.system.Waiting(), usage().GetDays())
}
