package tlsconf

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/transport/smallfile"
	"muster/transport/tlsconf/tlsconftest"
)

// piped returns what <(cat FILE) gives to a command.
func piped(t *testing.T, content string) string {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { r.Close() })
	fmt.Fprint(w, content)
	require.NoError(t, w.Close())
	return fmt.Sprint("/dev/fd/", r.Fd())
}

func TestFiles_AreBounded(t *testing.T) {
	pair, huge := tlsconftest.NewAuthority(t), filepath.Join(t.TempDir(), "huge")
	require.NoError(t, WritePrivate(huge, ours.Text()+strings.Repeat("\n", smallfile.MaxBytes)))
	require.ErrorIs(t, FileKeyring(huge).Reload(), smallfile.ErrTooLarge)
	require.ErrorContains(t, FileKeyring(t.TempDir()).Reload(), "is a directory")
	for i := range 3 {
		files := []string{pair.CertFile, pair.KeyFile, pair.CertFile}
		files[i] = "/dev/zero"
		_, err := LoadClient(files[0], files[1], files[2])
		require.ErrorIs(t, err, smallfile.ErrTooLarge)
		_, err = LoadOwn(files[0], files[1], files[2])
		require.ErrorIs(t, err, smallfile.ErrTooLarge)
	}
}

// TestFiles_FromWindowsAndPipes: a reload keeps what a pipe has delivered.
func TestFiles_FromWindowsAndPipes(t *testing.T) {
	pair := tlsconftest.NewAuthority(t)
	windows := func(text string) string { return piped(t, "\uFEFF"+strings.ReplaceAll(text, "\n", "\r\n")) }
	cert, err := smallfile.Read(pair.CertFile)
	require.NoError(t, err)
	key, err := smallfile.Read(pair.KeyFile)
	require.NoError(t, err)

	own, err := LoadOwn(windows(cert), windows(key), windows(cert))
	require.NoError(t, err)
	require.NoError(t, own.Reload())
	client, err := LoadClient(windows(cert), windows(key), windows(cert))
	require.NoError(t, err)
	shown, err := client.Own.GetClientCertificate(nil)
	require.NoError(t, err)
	require.Equal(t, own.pair.Certificate, shown.Certificate)

	keys := FileKeyring(windows("\n" + ours.Text() + "\n\n"))
	synctest.Test(t, func(t *testing.T) {
		for range 2 {
			require.NoError(t, keys.Reload())
			require.Equal(t, ours.fingerprint, keys.Current().fingerprint)
			time.Sleep(reloadInterval)
		}
	})
}

func TestUserSecretPath_IgnoresARelativeVariable(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/ann")
	t.Setenv("XDG_STATE_HOME", "")
	for value, want := range map[string]string{"state": UserSecretPath(), "~/state": "/home/ann/state/muster/secret"} {
		t.Setenv("XDG_STATE_HOME", value)
		require.NoError(t, WritePrivate(value+"/muster/other", "x"))
		require.Equal(t, want, UserSecretPath())
		require.NoError(t, WritePrivate(value+"/muster/secret", "x"))
		require.Equal(t, value+"/muster/secret", UserSecretPath())
	}
}
