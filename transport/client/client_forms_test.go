package client

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/transport/tlsconf"
)

func TestConfig_ReadsOrdinaryForms(t *testing.T) {
	t.Setenv("MUSTER_INSECURE", "Yes")
	t.Setenv("MUSTER_SERVERS", "https://a:1/, node[1,3],")
	cfg, identity, err := Config{}.withDefaults()
	require.NoError(t, err)
	require.Equal(t, []string{"a:1", "node1:7380", "node3:7380"}, cfg.Servers)
	require.True(t, identity.insecure)

	cfg, _, err = Config{Servers: []string{"https://[::1]:2", "b", "c:99999"}}.withDefaults()
	require.NoError(t, err)
	require.Equal(t, []string{"[::1]:2", "b:7380"}, cfg.Servers)
	_, err = New(Config{Servers: []string{"c:99999"}})
	require.ErrorContains(t, err, "the port is not a number")

	dial := func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }
	cfg, _, err = Config{Servers: []string{"n1", "/run/tunnel"}, Dial: dial}.withDefaults()
	require.NoError(t, err)
	require.Equal(t, []string{"n1", "/run/tunnel"}, cfg.Servers, "only its dialer knows what they mean")
}

func TestConfig_FindsFilesInTheHomeDirectory(t *testing.T) {
	home := t.TempDir()
	for name, value := range map[string]string{
		"HOME": home, "MUSTER_SECRET_FILE": "~/secret", "MUSTER_SECRET": "", "MUSTER_TOKEN": "",
		"MUSTER_TOKEN_FILE": "", "MUSTER_INSECURE": "no",
	} {
		t.Setenv(name, value)
	}
	secret := tlsconf.NewSecret()
	require.NoError(t, os.WriteFile(filepath.Join(home, "secret"), []byte(secret.Text()), 0o600))
	_, identity, err := Config{Servers: []string{"a"}}.withDefaults()
	require.NoError(t, err)
	require.Equal(t, filepath.Join(home, "secret"), identity.tls.Keys.Path())

	login := Login{Token: tlsconf.NewToken(tlsconf.KindIdentity, secret.Fingerprint()), Servers: []string{"a:7380"}}
	require.NoError(t, os.WriteFile(filepath.Join(home, "token"), []byte(login.Text()), 0o600))
	t.Setenv("MUSTER_TOKEN_FILE", "~/token")
	_, identity, err = Config{}.withDefaults()
	require.NoError(t, err)
	require.Equal(t, login.Token, identity.token)
}
