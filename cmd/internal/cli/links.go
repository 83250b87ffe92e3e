package cli

import (
	"path/filepath"
	"slices"

	"muster/cmd/internal/slurm"
)

// commandLine returns the arguments of this process. Through a link with the name of one of
// Slurm's commands, they begin with that command.
func commandLine(args []string) []string {
	if len(args) == 0 {
		return nil
	}
	if name := filepath.Base(args[0]); slices.Contains(slurm.Commands, name) {
		return append([]string{name}, args[1:]...)
	}
	return args[1:]
}
