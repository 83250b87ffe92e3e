package serve

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/child/keeper"
)

// NewKeep is the command that a host agent starts for each rank.
func NewKeep() *cobra.Command {
	return &cobra.Command{
		Use: "keep", Short: "Run the program of one rank (for host agents only)", Hidden: true, Args: cobra.NoArgs,
		Example: "  muster keep",
		RunE:    func(*cobra.Command, []string) error { return keeper.Main() },
	}
}

// needsLinux refuses a command that runs ranks on a system that cannot.
func needsLinux(*cobra.Command, []string) error { return keeper.Supported() }
