package render

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Members lists the servers of a cluster. HEALTHY is empty if no server is known to be healthy.
func Members(t *Buffer, status *musterv1.StatusResponse) {
	var rows [][]string
	isHealthKnown := slices.ContainsFunc(status.GetMembers(), func(m *musterv1.ClusterMember) bool { return m.GetHealthySinceUnixMs() != 0 })
	for _, m := range status.GetMembers() {
		role := "unknown"
		voter := "no"
		lag := ""
		healthy := "no"
		if m.GetRole() != musterv1.NodeStatus_NODE_ROLE_UNSPECIFIED {
			role = strings.ToLower(EnumText(m.GetRole(), "NODE_ROLE_"))
			lag = strconv.FormatUint(m.GetLag(), 10)
		}
		if !isHealthKnown {
			healthy = ""
		}
		if m.GetVoter() {
			voter = "yes"
		}
		if since := m.GetHealthySinceUnixMs(); since != 0 {
			healthy = SpanText(max(0, time.Since(time.UnixMilli(since))))
		}
		rows = append(rows, []string{m.GetName(), m.GetServerId(), m.GetAddress(), role, voter, lag, healthy, m.GetVersion()})
	}
	t.Table("NODE ID ADDRESS ROLE VOTER LAG HEALTHY VERSION", rows)
	t.Line("\nVoters: %s.", votersText(status))
}

func VoterNames(members []*musterv1.ClusterMember) (names []string) {
	for _, m := range members {
		if m.GetVoter() {
			names = append(names, m.GetName())
		}
	}
	return names
}

func votersText(status *musterv1.StatusResponse) string {
	return fmt.Sprintf("%d, of which %d more may fail", len(VoterNames(status.GetMembers())), status.GetFailureTolerance())
}

func SettingsTable(t *Buffer, settings *musterv1.Settings) {
	var rows [][]string
	for _, s := range fsm.ListSettings(settings) {
		rows = append(rows, []string{s.Name, s.String()})
	}
	t.Table("SETTING VALUE", rows)
}
