package cli

import (
	"path/filepath"
	"slices"

	"muster/cmd/internal/slurm"
)

// commandLine returns args without the program's name. If the program was started through a link
// named after a Slurm command, such as sbatch, that name becomes the first argument.
func commandLine(args []string) []string {
	if len(args) == 0 {
		return nil
	}
	if name := filepath.Base(args[0]); slices.Contains(slurm.Commands, name) {
		return append([]string{name}, args[1:]...)
	}
	return args[1:]
}
