package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestExampleScripts_MPI(t *testing.T) {
	t.Parallel()
	need.Long(t, "test-long")
	need.Command(t, "install libmpich-dev", "sh", "-c", "echo '#include <mpi.h>' | mpicc.mpich -fsyntax-only -x c -")
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	dir := t.TempDir()
	checkout(t, root, dir)
	printed := enter(t, dir, "timeout 5m deploy/examples/mpi/run.sh")
	require.Equal(t, 4, strings.Count(printed, " of 4: pi is 3.14159265"), printed)
}
