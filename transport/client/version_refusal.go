package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/version"
)

// A server that reports older rules than a request needs is not always too old. Its Status tells
// the cases apart, since it has the version of each node's binary:
//
//   - A new binary that leads, or that knows no leader, gets the request. It refuses with its own
//     reason.
//   - If the leader serves under the older rules, or all nodes that answer are older than
//     version.OldestRelease, the request fails with REASON_UNSUPPORTED and the remedy.
//   - Otherwise the server starts, lags, or is older than the others. The request is retried, at
//     the leader if there is one.
//
// A binary is new if its version is above version.Oldest. It serves nothing under older rules, and
// moves to its own rules by itself.

// refuseOlderRules returns the refusal of a request to a server that has answered with found. It
// returns nil if the request may be sent all the same.
func refuseOlderRules(
	ctx context.Context, server clusterService, found *musterv1.FindLeaderResponse, need requirement,
) *musterv1.Refusal {
	if found.GetMachineVersion() < version.Oldest && answersForItself(ctx, server, found.GetLeader(), need) {
		return nil
	}
	// Without a status the request is retried. A server that lags may refuse a valid credential.
	status, _ := server.Status(ctx, &musterv1.StatusRequest{})
	if isTooOld(status, need) {
		return &musterv1.Refusal{
			Reason: musterv1.Reason_REASON_UNSUPPORTED, Field: need.field,
			Message: fmt.Sprintf("the cluster is too old: %s, and the cluster follows version %d; %s",
				need, status.GetState().GetMachineVersion(), upgradeRemedy(status, need)),
		}
	}
	return &musterv1.Refusal{
		Reason: musterv1.Reason_REASON_NOT_LEADER, Leader: cmp.Or(status.GetLeader(), found.GetLeader()),
		Message: fmt.Sprintf("%s, which this server does not follow yet; see 'muster status'", need),
	}
}

func (r requirement) String() string {
	if r.field == "" {
		return fmt.Sprintf("this program requires the rules of %s (version %d)", version.OldestRelease, r.rules)
	}
	return fmt.Sprintf("the field %s requires rules of version %d", r.field, r.rules)
}

func isNewBinary(node *musterv1.NodeStatus, need requirement) bool {
	return node.GetMachineVersion() > version.Oldest && node.GetMachineVersion() >= need.rules
}

// answersForItself reports whether a server has a new binary, and no other leader to forward to.
func answersForItself(ctx context.Context, server clusterService, leader *musterv1.LeaderHint, need requirement) bool {
	own, _ := server.Status(ctx, &musterv1.StatusRequest{Local: true}) // after an error there are no nodes
	return slices.ContainsFunc(own.GetNodes(), func(self *musterv1.NodeStatus) bool {
		return isNewBinary(self, need) && (leader == nil || leader.GetNode() == self.GetName())
	})
}

// isTooOld reports whether a cluster needs an operator before it can take a request. status may be
// nil.
func isTooOld(status *musterv1.StatusResponse, need requirement) bool {
	newest := uint32(0)
	for _, node := range status.GetNodes() {
		// Only then is the state that of the leader, which has applied its whole log.
		if node.GetTermPublished() && node.GetName() == status.GetLeader().GetNode() {
			rules := status.GetState().GetMachineVersion()
			movesByItself := rules < version.Oldest && isNewBinary(node, need)
			return rules < need.rules && !movesByItself
		}
		newest = max(newest, node.GetMachineVersion())
	}
	return newest > 0 && newest < version.Oldest
}

// upgradeRemedy returns the steps by which an operator moves a cluster to the needed rules.
func upgradeRemedy(status *musterv1.StatusResponse, need requirement) string {
	var silent, old []string
	for _, node := range status.GetNodes() {
		switch {
		case node.GetMachineVersion() == 0:
			silent = append(silent, node.GetName())
		case node.GetMachineVersion() < need.rules:
			old = append(old, node.GetName())
		}
	}
	var steps []string
	if len(silent) > 0 {
		steps = append(steps, "start "+strings.Join(silent, ", "))
	}
	if len(old) > 0 {
		upgrade := "upgrade " + strings.Join(old, ", ")
		if status.GetState().GetMachineVersion() < version.Oldest { // a rolling upgrade cannot skip that release
			upgrade += " to " + version.OldestRelease
		}
		steps = append(steps, upgrade)
	}
	activate := "activate the new rules with 'muster cluster transfer-leader'"
	if len(status.GetNodes()) == 1 {
		activate = "activate the new rules by restarting the server"
	}
	return strings.Join(append(steps, activate), ", then ")
}

// isUnsupported reports whether client and cluster are of releases that do not work together. That
// lasts until an operator upgrades one of them.
func isUnsupported(err error) bool {
	return RefusalOf(err).GetReason() == musterv1.Reason_REASON_UNSUPPORTED
}
