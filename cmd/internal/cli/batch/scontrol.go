package batch

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
)

func newScontrol(*base.Globals) *cobra.Command { return &cobra.Command{Use: "scontrol"} }
