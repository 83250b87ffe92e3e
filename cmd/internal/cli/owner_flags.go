package cli

import (
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// ownerFlags narrow a list of worlds to those of one owner.
type ownerFlags struct {
	owner string
	mine  bool
}

func (f *ownerFlags) register(cmd *cobra.Command) {
	flagdef.Text(cmd, &f.owner, "owner", "", "identity whose worlds to list (default: all)")
	flagdef.Bool(cmd, &f.mine, "mine", false, "list only your own worlds")
}

func (f *ownerFlags) check() error {
	if f.mine && f.owner != "" {
		return parse.Usagef("give only one of --mine and --owner")
	}
	return nil
}

// resolve returns the owner whose worlds are listed; empty means all.
func (f *ownerFlags) resolve(ctx context.Context, cluster *client.Cluster) (string, error) {
	if !f.mine {
		return f.owner, nil
	}
	me, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if err == nil && me.GetOwner() == "" {
		err = parse.Usagef("--mine: the cluster records no owner for you, since it is open or its servers are too old; omit the flag")
	}
	return me.GetOwner(), err
}
