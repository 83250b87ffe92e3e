package admin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
)

func TestCheckUpgrade(t *testing.T) {
	type status = *musterv1.StatusResponse
	for want, change := range map[string]func(status){
		"Next: upgrade n2":                    func(status) {},
		"Next: upgrade n1":                    func(s status) { s.Nodes[1].Version, s.Nodes[2].Version = "new", "new" },
		"there is no leader":                  func(s status) { s.Nodes[0].TermPublished = false },
		"node n2: does not answer":            func(s status) { s.Nodes[1].Problem = "does not answer" },
		"node n2 has no contact":              func(s status) { s.Nodes[1].LastContactMs = -1 },
		"node n3 has no contact":              func(s status) { s.Nodes[2].LastContactMs = 5000 },
		"node n3 has applied 9 of 10":         func(s status) { s.Nodes[2].AppliedIndex = 9 },
		"a restore is in progress":            func(s status) { s.State.Restoring = true },
		"fewer than 3 voters":                 func(s status) { s.Nodes[2].Role = musterv1.NodeStatus_NODE_ROLE_NONVOTER },
		"not registered the rules of node n3": func(s status) { s.Nodes[0].MachineVersion, s.Nodes[1].MachineVersion = 8, 8 },
		"upgrade the servers and agents to v1.6.0": func(s status) {
			s.State.MachineVersion, s.Leader = 6, &musterv1.LeaderHint{Node: "n1"}
		},
		"Version 8 begins with the next leader change": func(s status) {
			s.Nodes[0].MachineVersion, s.Nodes[1].MachineVersion, s.Nodes[2].MachineVersion = 8, 8, 8
		},
	} {
		s := &musterv1.StatusResponse{State: &musterv1.StateStatus{MachineVersion: 7}}
		for i, name := range []string{"n1", "n2", "n3"} {
			s.Nodes = append(s.Nodes, &musterv1.NodeStatus{Name: name, Version: "old", MachineVersion: 7, AppliedIndex: 10, TermPublished: i == 0})
		}
		change(s)
		check, text := checkUpgrade(s, 10, "new"), &render.Buffer{}
		check.write(text)
		require.Contains(t, fmt.Sprint(text, check.Obstacles), want)
		require.Equal(t, len(check.Obstacles) == 0, strings.Contains(text.String(), "may stop now"), want)
	}
}

func TestCheckAgents_NamesOnlyThoseThatAreTooOld(t *testing.T) {
	const alive = musterv1.Health_HEALTH_ALIVE
	timeouts := &musterv1.Timeouts{ReportIntervalNs: 2e9}
	check := &upgradeCheck{Ready: true, Next: "n2"}
	hosts := []*musterv1.HostView{
		{Name: "new", Health: alive, Timeouts: timeouts, FollowsSettings: true},
		{Name: "silent", Health: alive, Timeouts: timeouts, ReportAgeNs: 7e9},
		{Name: "lost", Health: musterv1.Health_HEALTH_EXPIRED, Timeouts: timeouts},
	}
	check.checkAgents(hosts, nil)
	require.Equal(t, &upgradeCheck{Ready: true, Next: "n2"}, check)

	check.checkAgents(append(hosts, &musterv1.HostView{Name: "old", Health: alive, Timeouts: timeouts, ReportAgeNs: 1e9}), nil)
	require.Equal(t, &upgradeCheck{
		Obstacles: []string{"the agent is reconnecting or older than v1.6.0 on old: upgrade and reload it first"},
	}, check)
}
