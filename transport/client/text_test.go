package client

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

func TestText_NotUTF8IsRefusedByItsField(t *testing.T) {
	const latin1 = "caf\xe9"
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newFakes(t, "a").client(t, "a"), t.Context()
		refused := func(field, shown string, err error) {
			t.Helper()
			require.Equal(t, musterv1.Reason_REASON_INVALID, RefusalOf(err).GetReason(), "%v", err)
			require.Equal(t, field, RefusalOf(err).GetField())
			require.ErrorContains(t, err, fmt.Sprintf("%s: %q is not UTF-8, so nothing was sent", field, shown))
			require.False(t, OutcomeUnknown(err))
		}
		create := func(exec *musterv1.Exec) error {
			_, err := c.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "w", Exec: exec}})
			return err
		}
		refused("spec.exec.args[1]", latin1, create(&musterv1.Exec{Args: []string{"café", latin1}}))
		refused("spec.exec.working_directory", latin1, create(&musterv1.Exec{WorkingDirectory: latin1}))
		refused("spec.exec.variables[0].value", "A="+latin1, create(&musterv1.Exec{Variables: []*musterv1.Label{{Key: "A", Value: latin1}}}))
		_, err := c.Cluster().Stop(ctx, &musterv1.StopRequest{Reason: latin1})
		refused("reason", latin1, err)
		_, err = c.Join(ctx, MemberConfig{World: "w", Machine: latin1})
		refused("machine", latin1, err)
		refused("worlds[0]", latin1, c.Cluster().Watch(ctx, &musterv1.WatchRequest{Worlds: []string{latin1}}, nil))
	})
}

func TestToken_AsPeopleSaveIt(t *testing.T) {
	token := tlsconf.NewToken(tlsconf.KindIdentity, tlsconf.NewSecret().Fingerprint())
	text, path := "\r\n"+token.Text()+"@a:1\r\n\r\n", filepath.Join(t.TempDir(), "token")
	for _, content := range []string{text, "\uFEFF" + text, "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"} {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		for _, cfg := range []Config{{TokenFile: path}, {Token: content}} {
			i, err := cfg.identity()
			require.NoError(t, err)
			require.Equal(t, Login{token, []string{"a:1"}}, Login{i.token, i.servers})
		}
	}
	_, err := Config{Token: "\xff\xfe" + text}.identity() // after $(cat FILE)
	require.ErrorContains(t, err, "is not valid UTF-16")
	_, err = Config{TokenFile: "/dev/zero"}.identity()
	require.ErrorIs(t, err, smallfile.ErrTooLarge)
	_, err = Config{TokenFile: path + ".missing"}.identity()
	require.ErrorContains(t, err, "token.missing: no such file")

	// A second read of a named pipe would wait for another writer.
	fifo := path + ".fifo"
	require.NoError(t, syscall.Mkfifo(fifo, 0o600))
	go func() { _ = os.WriteFile(fifo, []byte(text), 0o600) }()
	i, err := Config{TokenFile: fifo}.identity()
	require.NoError(t, err)
	i.reread()
	require.Equal(t, token, i.token)
}
