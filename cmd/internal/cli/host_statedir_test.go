package cli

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
		require.Equal(t, c.want, defaultStateDir(1000), c)
	}
}
