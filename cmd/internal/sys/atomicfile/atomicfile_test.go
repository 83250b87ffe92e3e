package atomicfile

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func names(t *testing.T, dir string) (all []string) {
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, entry := range entries {
		all = append(all, entry.Name())
	}
	return all
}

func requireContent(t *testing.T, path, want string) {
	t.Helper()
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, want, string(got))
}

func TestWrite(t *testing.T) {
	for name, write := range map[string]func(string, []byte) error{"synced": Write, "unsynced": WriteUnsynced} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "key")
			require.NoError(t, os.WriteFile(path, []byte("a longer old text"), 0o644))
			require.NoError(t, write(path, []byte("new")))
			requireContent(t, path, "new")
			info, err := os.Stat(path)
			require.NoError(t, err)
			require.Equal(t, os.FileMode(0o600), info.Mode())

			require.NoError(t, os.Mkdir(filepath.Join(dir, "taken"), 0o700))
			require.Error(t, write(filepath.Join(dir, "taken"), nil))
			require.Equal(t, []string{"key", "taken"}, names(t, dir), "a failure leaves no temporary file")
		})
	}
}

func TestFile_OldContentStaysUntilCommit(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "state")
	require.NoError(t, Write(path, []byte("old")))
	for _, want := range []string{"old", "new"} {
		file, err := Beside(path)
		require.NoError(t, err)
		_, err = file.WriteString("new")
		require.NoError(t, err)
		requireContent(t, path, "old")
		if want == "new" {
			require.NoError(t, file.Commit(path))
		}
		file.Discard()
		requireContent(t, path, want)
		require.Equal(t, []string{"state"}, names(t, dir))
	}
}

// A file that cannot be synced, here a pipe, must not replace the old one.
func TestFile_CommitNeedsTheDisk(t *testing.T) {
	dir := t.TempDir()
	path, pipe := filepath.Join(dir, "state"), filepath.Join(dir, "pipe")
	require.NoError(t, Write(path, []byte("old")))
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	opened, err := os.OpenFile(pipe, os.O_RDWR, 0)
	require.NoError(t, err)
	defer File{opened}.Discard()
	require.ErrorContains(t, File{opened}.Commit(path), "sync")
	requireContent(t, path, "old")
}
