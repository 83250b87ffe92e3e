package base

import (
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// OwnerFlags narrow a list of worlds to those of one owner.
type OwnerFlags struct {
	owner string
	mine  bool
}

func (f *OwnerFlags) Register(cmd *cobra.Command) {
	flagdef.Text(cmd, &f.owner, "owner", "", "owner of the jobs to list (default: all owners)")
	flagdef.Bool(cmd, &f.mine, "mine", false, "list only your own jobs")
}

func (f *OwnerFlags) Check() error {
	if f.mine && f.owner != "" {
		return parse.Usagef("specify only one of --mine and --owner")
	}
	return nil
}

// Resolve returns the owner whose worlds are listed; empty means all.
func (f *OwnerFlags) Resolve(ctx context.Context, cluster *client.Cluster) (string, error) {
	if !f.mine {
		return f.owner, nil
	}
	me, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if err == nil && me.GetOwner() == "" {
		err = parse.Usagef("--mine: the cluster records no owner for you, since it is open; omit the flag")
	}
	return me.GetOwner(), err
}
