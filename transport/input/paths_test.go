package input

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAbs_ParentOfALink(t *testing.T) {
	top, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	for _, dir := range []string{"/shared/src/sub", "/shared/data", "/data", "/beside"} {
		require.NoError(t, os.MkdirAll(top+dir, 0o700))
	}
	require.NoError(t, os.Symlink("shared/src", top+"/project"))
	t.Chdir(top + "/project")
	for path, want := range map[string]string{
		"": "/project", "sub/..": "/project", "absent/../x": "/project/x", "../beside": "/beside",
		"..": "/shared", "../data": "/shared/data", "sub/../../later": "/shared/later", top + "/project/../data": "/shared/data",
	} {
		got, err := Abs(path)
		require.NoError(t, err)
		require.Equal(t, top+want, got, path)
	}
}
