package render

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Status describes a cluster with its nodes and alarms. It names those of the hosts that are lost.
func Status(t *Buffer, status *musterv1.StatusResponse, hosts ...*musterv1.HostView) {
	leader := "none known"
	if hint := status.GetLeader(); hint.GetAddress() != "" {
		leader = fmt.Sprintf("%s at %s, term %d", hint.GetNode(), hint.GetAddress(), hint.GetRaftTerm())
	}
	pairs := [][2]string{{"Cluster", status.GetClusterId()}, {"Leader", leader}, {"Access", accessText(status)}}
	if len(status.GetNodes()) > 1 && len(status.GetMembers()) > 0 {
		pairs = append(pairs, [2]string{"Voters", votersText(status)})
	}
	if state := status.GetState(); state != nil {
		system := strings.ToLower(EnumText(state.GetPhase(), "PHASE_"))
		if state.GetRestoring() {
			system += ", restore in progress"
		}
		pairs = append(pairs,
			[2]string{"System", system},
			[2]string{"Execution", state.GetExecutionId()},
			[2]string{"Number", fmt.Sprintf("%d (epoch %d)", state.GetNumber(), state.GetEpoch())},
			[2]string{"Rules", fmt.Sprintf("version %d", state.GetMachineVersion())},
			[2]string{"Worlds", fmt.Sprintf("%d, and %d ended", state.GetWorlds(), state.GetEndedWorlds())},
			[2]string{"Hosts", poolText(state.GetPool(), hosts)},
			[2]string{"Procs", fmt.Sprintf("%d, %d unhealthy", state.GetProcs(), unhealthyProcs(state))},
		)
	}
	t.Pairs(pairs...)
	t.Line("")
	nodeTable(t, status.GetNodes())
	if sharesGPUs(status.GetState()) {
		t.Line("\nNote: a world without --gpus or --devices sees all GPUs of its hosts, including those that other worlds hold.\n" +
			"To isolate new worlds, run 'muster cluster set unrequested-devices=slot'.")
	}
	if lacksMaxGrace(status.GetState()) {
		t.Line("\nNote: with a long --grace or --backoff, a world keeps its hosts beyond time limits, preemptions and drains.\n" +
			"To limit this, run 'muster cluster set max-grace=15m'. To allow it and hide this note, set max-grace=never.")
	}
	if len(status.GetAlarms()) > 0 {
		t.Line("\nAlarms:")
	}
	for _, alarm := range status.GetAlarms() {
		t.Line("  %s", OneLine(alarm.GetText()))
	}
}

// sharesGPUs reports whether worlds may use each other's GPUs, although the cluster's rules are new
// enough (version LeaderSchedules) for the setting that prevents it.
func sharesGPUs(state *musterv1.StateStatus) bool {
	seesAll := state.GetSettings() != nil && state.Settings.UnrequestedDevices != fsm.DevicesBySlot
	return seesAll && state.GetMachineVersion() >= fsm.LeaderSchedules && state.GetPool().GetGpus() > 0
}

// lacksMaxGrace reports whether max-grace is unset, although the cluster's rules support it.
func lacksMaxGrace(state *musterv1.StateStatus) bool {
	isUnset := state.GetSettings() != nil && state.Settings.MaxGraceNs == nil
	return isUnset && state.GetMachineVersion() >= fsm.BoundsHolding
}

// accessText describes the least protected node that has answered.
func accessText(status *musterv1.StatusResponse) string {
	var least *musterv1.Security
	for _, n := range status.GetNodes() {
		if s := n.GetSecurity(); s != nil && (least == nil || !s.Secured) {
			least = s
		}
	}
	if least == nil {
		return ""
	}
	return SecurityText(least) + "; you are " + cmp.Or(status.GetCaller(), "anonymous")
}

// unhealthyProcs leaves out the lost hosts, which StateStatus.unhealthy counts too.
func unhealthyProcs(state *musterv1.StateStatus) uint32 {
	return state.GetUnhealthy() - min(state.GetUnhealthy(), state.GetPool().GetLost())
}

// lostNames returns the first hosts that are lost, as in " (a, b)".
func lostNames(hosts []*musterv1.HostView) string {
	const maxNames = 5
	var names []string
	for _, h := range hosts {
		if h.Health != musterv1.Health_HEALTH_ALIVE && h.Health != musterv1.Health_HEALTH_STOPPED {
			names = append(names, h.Name)
		}
	}
	if len(names) > maxNames {
		names = append(names[:maxNames], "...")
	}
	return textIf(len(names) > 0, " ("+strings.Join(names, ", ")+")")
}

// poolText counts the hosts by state, the slots and GPUs in use, and the waiting worlds.
func poolText(p *musterv1.PoolStatus, hosts []*musterv1.HostView) string {
	text := strconv.FormatUint(uint64(p.GetOpen()+p.GetCordoned()+p.GetDraining()+p.GetLost()+p.GetLeft()), 10)
	for _, part := range []struct {
		n    uint32
		what string
	}{{p.GetCordoned(), "cordoned"}, {p.GetDraining(), "draining"}, {p.GetLeft(), "left"}, {p.GetLost(), "lost" + lostNames(hosts)}} {
		if part.n > 0 {
			text += fmt.Sprintf(", %d %s", part.n, part.what)
		}
	}
	if p.GetSlots() > 0 {
		text += fmt.Sprintf("; %d of %d slots in use", p.GetUsedSlots(), p.GetSlots())
	}
	if p.GetGpus() > 0 {
		text += fmt.Sprintf("; %d of %d GPUs in use", p.GetUsedGpus(), p.GetGpus())
	}
	if p.GetWaitingWorlds() > 0 {
		text += fmt.Sprintf("; worlds that wait for hosts: %d", p.GetWaitingWorlds())
	}
	return text
}

func nodeTable(t *Buffer, nodes []*musterv1.NodeStatus) {
	const digestLength = 12 // enough to compare nodes
	var rows [][]string
	for _, node := range nodes {
		rows = append(rows, []string{
			node.GetName(), RoleText(node), node.GetAddress(), strconv.FormatUint(node.GetRaftTerm(), 10), contactText(node),
			strconv.FormatUint(node.GetAppliedIndex(), 10), strconv.FormatUint(node.GetNumber(), 10),
			node.GetDigest()[:min(digestLength, len(node.GetDigest()))],
			strconv.FormatUint(uint64(node.GetSessions()), 10), node.GetVersion(), problemText(node),
		})
	}
	t.Table("NODE ROLE ADDRESS TERM CONTACT APPLIED NUMBER DIGEST SESSIONS VERSION PROBLEM", rows)
}

func RoleText(node *musterv1.NodeStatus) string {
	role := strings.ToLower(EnumText(node.GetRole(), "NODE_ROLE_"))
	switch {
	case role == "":
		return "unknown"
	case node.GetRole() == musterv1.NodeStatus_NODE_ROLE_LEADER && !node.GetTermPublished():
		return "leader (not ready)"
	}
	return role
}

// contactText returns the time since a follower heard from the leader.
func contactText(node *musterv1.NodeStatus) string {
	switch {
	case node.GetRole() == musterv1.NodeStatus_NODE_ROLE_LEADER, node.GetRole() == musterv1.NodeStatus_NODE_ROLE_UNSPECIFIED:
		return ""
	case node.GetLastContactMs() < 0:
		return "never"
	}
	return (time.Duration(node.GetLastContactMs()) * time.Millisecond).String()
}

func problemText(node *musterv1.NodeStatus) string {
	var problems []string
	if node.GetProblem() != "" {
		problems = append(problems, node.GetProblem())
	}
	if differ := node.GetFlagsDiffer(); len(differ) > 0 {
		problems = append(problems, "flags differ from the settings in force: "+strings.Join(differ, ", "))
	}
	return strings.Join(problems, "; ")
}
