package submit

import (
	"context"
	"iter"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The servers add a team's defaults for CPUs and memory to a job. A dry run never reaches them, so
// it reads the defaults and applies the same rule. It also works without a cluster.

// defaultsPatience is how long a dry run waits for the defaults.
const defaultsPatience = time.Second

// TeamLimits returns the limits of a team; nil if it has none, or if the name is empty.
func TeamLimits(ctx context.Context, cluster *client.Cluster, team string) (*musterv1.TeamLimits, error) {
	if team == "" {
		return nil, nil
	}
	answer, err := cluster.Teams(ctx, &musterv1.TeamsRequest{})
	for _, view := range answer.GetTeams() {
		if view.Team == team {
			return view.Limits, nil
		}
	}
	return nil, err
}

// addDefaults adds the defaults of the caller's team to the specs of a dry run, if the cluster
// answers. It reports whether it has.
func addDefaults(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, specs []*musterv1.WorldSpec) (hasAnswered bool) {
	ctx, cancel := context.WithTimeout(cmd.Context(), min(c.Timeout, defaultsPatience))
	defer cancel()
	caller, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if err != nil {
		return false
	}
	team := caller.GetGrant().GetTeam()
	limits, _ := TeamLimits(ctx, cluster, team)
	if !fsm.HasDefaultResources(limits) {
		return true
	}
	status, _ := cluster.Status(ctx, &musterv1.StatusRequest{Local: true})
	var hosts *musterv1.HostsResponse
	if status.GetState().GetSettings().GetUnrequestedDevices() == fsm.DevicesBySlot {
		hosts, _ = cluster.Hosts(ctx, &musterv1.HostsRequest{PageSize: fsm.MaxPage})
	}
	for _, spec := range specs {
		if hosts == nil {
			const bringsGPU = false
			spec.Resources = fsm.WithDefaultResources(spec, limits, bringsGPU).Resources
			continue
		}
		asks := fsm.DemandOf(&musterv1.WorldRecord{Spec: spec, Team: team})
		spec.Resources = fsm.WithDefaultsInPool(spec, limits, team, allowedHosts(hosts.Hosts, &asks)).Resources
	}
	return true
}

// allowedHosts yields each host whose name a demand allows, with a count of 1.
func allowedHosts(hosts []*musterv1.HostView, asks *fsm.Demand) iter.Seq2[*musterv1.HostView, int] {
	return func(yield func(*musterv1.HostView, int) bool) {
		for _, h := range hosts {
			if asks.AllowsHost(h.Name) && !yield(h, 1) {
				return
			}
		}
	}
}
