package batch

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
)

func TestLinks_OverwriteNothing(t *testing.T) {
	program, err := os.Executable()
	require.NoError(t, err)
	dir, other := t.TempDir(), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(other, "srun"), nil, 0o755))

	_, err = createLinks(program, other)
	require.ErrorContains(t, err, "srun exists")
	assert.NoFileExists(t, filepath.Join(other, "sacct"))

	for _, want := range [][]string{slurm.Commands, {}} {
		created, err := createLinks(program, dir)
		require.NoError(t, err)
		assert.Equal(t, want, created)
	}
	for path, want := range map[string]string{other: "is not in PATH", other + ":" + dir: "srun comes first", dir + ":" + other: "^$"} {
		t.Setenv("PATH", path)
		var warnings bytes.Buffer
		warnIfUnused(&warnings, program, dir)
		assert.Regexp(t, want, warnings.String())
	}
}

func TestLinks_LeaveASitesOwnSalloc(t *testing.T) {
	program, err := os.Executable()
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "salloc"), nil, 0o755))
	created, err := createLinks(program, dir)
	require.NoError(t, err)
	assert.Len(t, created, len(slurm.Commands)-1)

	var warnings bytes.Buffer
	assert.Equal(t, created, checkLinks(&warnings, program, dir))
	assert.Contains(t, warnings.String(), "salloc is not this program")
}
