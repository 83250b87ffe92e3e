package agent

import (
	"errors"
	"path/filepath"
	"strings"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/child/mpirun"
	"muster/cmd/internal/host/machine"
)

// agentsDir returns a directory of a run that its program can read, and no other user can change.
// progress is the progress file of the run.
func agentsDir(progress string) string { return keeper.SharedRoot(filepath.Dir(progress)) }

// musterFor returns a path of this binary that the program of a Spec can run, and give to Open MPI.
// If need be, it makes a copy that ends with the run.
func musterFor(m machine.Machine, spec keeper.Spec, progress string) (string, error) {
	if spec.Container != nil {
		return spec.Container.Muster(), nil
	}
	if progress == "" {
		return "", errors.New("it has no directory")
	}
	path, mayRun := m.Binary(spec.User)
	if mayRun && !strings.ContainsAny(path, mpirun.Separators) { // Open MPI would split the path at these characters
		return path, nil
	}
	path = filepath.Join(agentsDir(progress), "muster")
	return path, m.CopyBinary(path)
}
