package batch

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
)

func newSinfo(*base.Globals) *cobra.Command { return &cobra.Command{Use: "sinfo"} }
