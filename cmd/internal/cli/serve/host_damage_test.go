package serve

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
)

func TestHost_DamagedCredentialNamesItsRemedy(t *testing.T) {
	for file, remedy := range map[string]string{"token": "--login INVITATION", "secret-path": "pass --secret-file"} {
		f := &hostFlags{stateDir: t.TempDir()}
		require.NoError(t, os.WriteFile(filepath.Join(f.stateDir, file), make([]byte, 40), 0o600))
		_, err := f.client(t.Context(), &base.Globals{}, true, nil, io.Discard)
		require.ErrorContains(t, err, remedy)
		require.ErrorContains(t, err, filepath.Join(f.stateDir, file))
	}
}
