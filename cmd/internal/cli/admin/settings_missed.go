package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Most settings apply on the servers, and so at once. Hosts have copies of two groups:
//
//	orphan-stop, orphan-timeout               the leader sends a change to connected agents
//	report-interval, lease, delivery-timeout  a host keeps them until it joins again
//
// A lease cannot change while it runs: if the cluster shortened it before the host knew, the host
// could start a rank that already runs elsewhere.

// hostSetting is a setting of which hosts have copies.
type hostSetting struct {
	name    string
	timeout func(*musterv1.Timeouts) int64 // nil if the leader sends the setting
}

var hostSettings = []hostSetting{
	{"report-interval", (*musterv1.Timeouts).GetReportIntervalNs},
	{"lease", (*musterv1.Timeouts).GetLeaseNs},
	{"delivery-timeout", (*musterv1.Timeouts).GetDeliveryNs},
	{"orphan-stop", nil},
	{"orphan-timeout", nil},
}

// misses reports whether a host may lack the present value.
func (s hostSetting) misses(host *musterv1.HostView, present *musterv1.Settings) bool {
	if s.timeout == nil {
		return !host.GetFollowsSettings()
	}
	isAlive := host.GetHealth() == musterv1.Health_HEALTH_ALIVE // a lost host must join again
	return isAlive && s.timeout(host.GetTimeouts()) != s.timeout(present.GetTimeouts())
}

// warningsOfMissedHosts names the hosts that the changes of a successful request have not reached.
func warningsOfMissedHosts(ctx context.Context, cluster *client.Cluster, req *musterv1.SetRequest, present *musterv1.Settings) []string {
	changed := slices.DeleteFunc(slices.Clone(hostSettings), func(s hostSetting) bool {
		return !slices.ContainsFunc(req.GetChanges(), func(c *musterv1.SettingChange) bool { return c.GetName() == s.name })
	})
	if len(changed) == 0 {
		return nil
	}
	pool, err := cluster.Hosts(ctx, &musterv1.HostsRequest{})
	if err != nil {
		return []string{fmt.Sprintf("cannot tell which hosts keep the earlier settings: %v; run the command again", err)}
	}
	return describeMissedHosts(changed, pool.GetHosts(), present)
}

// describeMissedHosts returns a warning for each setting that has missed hosts.
func describeMissedHosts(changed []hostSetting, hosts []*musterv1.HostView, present *musterv1.Settings) (warnings []string) {
	for _, setting := range changed {
		var missed []string
		for _, host := range hosts {
			if setting.misses(host, present) {
				missed = append(missed, host.GetName())
			}
		}
		if len(missed) == 0 {
			continue
		}
		remedy := "a host keeps its timeouts until you reload or restart its agent"
		if setting.timeout == nil {
			remedy = "a disconnected host gets it when it reconnects"
		}
		warnings = append(warnings, fmt.Sprintf("%s has not reached %s (%s): %s",
			setting.name, render.Plural(uint32(len(missed)), "host"), listNames(missed), remedy))
	}
	return warnings
}

// listNames joins the names of hosts, but not thousands of them.
func listNames(names []string) string {
	const maxNames = 100
	slices.Sort(names)
	return render.OneLine(joinFirst(names, maxNames))
}

// joinFirst lists at most some names, and counts the others.
func joinFirst(names []string, most int) string {
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s, and %d more", strings.Join(names[:most], ", "), len(names)-most)
}
