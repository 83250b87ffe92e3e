package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newClusterSettings(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "settings",
		Short: "Show the cluster settings",
		Example: `  muster cluster settings
  muster cluster settings -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, currentSettings, struct{}{}, render.SettingsTable)
		},
	}
}

// currentSettings fetches the cluster's settings. It has the signature that base.Request needs.
func currentSettings(cluster *client.Cluster, ctx context.Context, _ struct{}) (*musterv1.Settings, error) {
	status, err := cluster.Status(ctx, &musterv1.StatusRequest{})
	if err != nil {
		return nil, err
	}
	settings := status.GetState().GetSettings()
	if settings == nil {
		return nil, errors.New("the cluster is not ready yet; see 'muster status'")
	}
	return settings, nil
}

func newClusterSet(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "set NAME=VALUE …",
		Short: "Change cluster settings",
		Long: `Change cluster settings. To list them, run 'muster cluster settings'. If any value is invalid, the
command changes nothing.

Existing worlds keep their timeouts. A host keeps its report-interval, lease and delivery-timeout
until you reload or restart its agent. orphan-stop and orphan-timeout apply at once. The command
names the hosts that a change has not reached.`,
		Example: `  muster cluster set lease=20s delivery-timeout=20s
  muster cluster set eviction-timeout=never brake-percent=30
  muster cluster set topology=zone,rack unrequested-devices=slot
  muster cluster set notify=http://10.0.0.9:8000/muster`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &musterv1.SetRequest{}
			for _, arg := range args {
				change, err := parse.Change(arg)
				if err != nil {
					return err
				}
				req.Changes = append(req.Changes, change)
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				answer, err := cluster.Set(ctx, req)
				if err != nil {
					return err
				}
				err = c.Printer(cmd).Message(answer, func(t *render.Buffer) { render.SettingsTable(t, answer.GetSettings()) })
				for _, warning := range warningsOfMissedHosts(ctx, cluster, req, answer.GetSettings()) {
					c.Warn(warning)
				}
				if warning := warningOfDefaultPartition(ctx, cluster, req, answer.GetSettings()); warning != "" {
					c.Warn(warning)
				}
				return err
			})
		},
	}
}

// These are slurm.PartitionLabel and slurm.DefaultPartition, which this package may not import.
const (
	partitionLabel = "partition"
	anyPartition   = "all"
)

// warningOfDefaultPartition returns a warning if a request has set a default partition that no host
// has, and otherwise "". That is no error, since the hosts may join later.
func warningOfDefaultPartition(ctx context.Context, cluster *client.Cluster, req *musterv1.SetRequest, present *musterv1.Settings) string {
	wasSet := slices.ContainsFunc(req.GetChanges(), func(c *musterv1.SettingChange) bool { return c.GetName() == "default-partition" })
	partition := present.GetDefaultPartition()
	if !wasSet || partition == "" || partition == anyPartition {
		return ""
	}
	pool, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Labels: []*musterv1.Label{{Key: partitionLabel, Value: partition}}})
	switch {
	case err != nil:
		return fmt.Sprintf("cannot check whether a host has the partition %s: %v; see 'muster sinfo'", partition, err)
	case len(pool.GetHosts()) == 0:
		return fmt.Sprintf("no host has the label %s=%s, so jobs cannot use that default; see 'muster sinfo'", partitionLabel, partition)
	}
	return ""
}
