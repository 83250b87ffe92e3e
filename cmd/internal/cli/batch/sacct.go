package batch

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
)

func newSacct(*base.Globals) *cobra.Command { return &cobra.Command{Use: "sacct"} }
