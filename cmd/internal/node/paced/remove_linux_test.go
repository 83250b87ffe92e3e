package paced

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRemove_SparesBackups(t *testing.T) {
	for _, backup := range []string{"none", "reader", "hard link", "symbolic link"} {
		t.Run(backup, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const size = 3 * PieceBytes
				path, other := filepath.Join(t.TempDir(), "save"), filepath.Join(t.TempDir(), "backup")
				require.NoError(t, os.WriteFile(path, make([]byte, size), 0o600))
				read := func() ([]byte, error) { return os.ReadFile(other) }
				switch backup {
				case "reader":
					f, err := os.Open(path)
					require.NoError(t, err)
					defer f.Close()
					read = func() ([]byte, error) { return io.ReadAll(f) }
				case "hard link":
					require.NoError(t, os.Link(path, other))
				case "symbolic link":
					require.NoError(t, os.Rename(path, other))
					require.NoError(t, os.Symlink(other, path))
				}
				began := time.Now()
				require.NoError(t, Remove(t.Context(), path))
				require.NoFileExists(t, path)
				if backup == "none" {
					require.Equal(t, 2*time.Millisecond, time.Since(began), "a pause between two pieces")
					return
				}
				content, err := read()
				require.NoError(t, err)
				require.Equal(t, size, len(content))
			})
		})
	}
}
