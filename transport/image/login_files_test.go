package image

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLogin_RunsOnlyTheUsersOwnCommands(t *testing.T) {
	const file, account = ".credentials", "machine lab.invalid login ann"
	dir := t.TempDir()
	t.Chdir(dir)
	passwordIn := func(dir string) string {
		t.Setenv("ENROOT_CONFIG_PATH", dir)
		auth := enrootLogin(t.Context(), "lab.invalid")
		if auth == nil {
			return ""
		}
		return auth.Password
	}
	require.NoError(t, os.WriteFile(file, []byte(account+"\npassword $a>b\n"), 0o600))
	require.Equal(t, "$a>b", passwordIn(dir), "an entry of several lines")

	require.NoError(t, os.WriteFile(file, []byte("\n"+account+" password $(echo ran)\n"), 0o600))
	require.Equal(t, "ran", passwordIn(dir))
	require.Empty(t, passwordIn("."), "a relative path")
	require.NoError(t, os.Chmod(file, 0o666))
	require.Empty(t, passwordIn(dir), "a file that anybody can write")
	if os.Geteuid() == 0 {
		require.NoError(t, os.Chmod(file, 0o600))
		require.NoError(t, os.Chown(file, 1, 1))
		require.Empty(t, passwordIn(dir), "another user's file")
	}
}
