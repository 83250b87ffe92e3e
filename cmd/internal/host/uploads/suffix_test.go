package uploads

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/statedir"
)

func TestUploadDir_IgnoresAZeroedSuffix(t *testing.T) {
	state, err := statedir.Open(t.TempDir())
	require.NoError(t, err)
	defer state.Close()
	require.NoError(t, os.WriteFile(filepath.Join(state.Path(), suffixFile), make([]byte, 9), 0o600))
	dir, err := New(Config{State: state, Dir: t.TempDir()}).uploadDir(nil)
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(dir, 0o700))
}
