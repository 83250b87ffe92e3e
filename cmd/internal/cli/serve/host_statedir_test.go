package serve

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/transport/tlsconf"
)

func TestDefaultStateDir_RelativeVariable(t *testing.T) {
	t.Setenv("HOME", "/home/ann")
	for _, c := range []struct{ variable, file, want string }{
		{"state", "logs/0.log", "/home/ann/.local/state/muster/host"},
		{"state", "key", "state/muster/host"},
		{"state", "token", "state/muster/host"},
		{"~/state", "logs/0.log", "/home/ann/state/muster/host"},
		{"~/state", "key", "~/state/muster/host"},
	} {
		t.Chdir(t.TempDir())
		t.Setenv("XDG_STATE_HOME", c.variable)
		require.NoError(t, tlsconf.WritePrivate(c.variable+"/muster/host/"+c.file, "x"))
		require.Equal(t, c.want, DefaultStateDir(1000), c)
	}
}

func TestAdvertisedAddress_KeepsNamesAndAddresses(t *testing.T) {
	for _, good := range []string{"10.0.0.7", "node-7", "node-7.cluster.local", "node_7", "fe80::1", "::1"} {
		got, err := advertisedAddress(good, nil)
		require.NoError(t, err)
		require.Equal(t, good, got)
	}
}
