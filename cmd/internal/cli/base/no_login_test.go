package base

import (
	"bytes"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/transport/client"
	"muster/transport/tlsconf"
)

func newcomer(t *testing.T, log io.Writer) *Globals {
	for name := range strings.FieldsSeq("SERVERS TOKEN TOKEN_FILE SECRET SECRET_FILE INSECURE") {
		t.Setenv("MUSTER_"+name, "")
	}
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	c := &Globals{root: &cobra.Command{}}
	c.root.SetErr(log)
	return c
}

func TestNoLogin_IsInTheError(t *testing.T) {
	for servers, isHinted := range map[string]bool{"": true, "127.0.0.1:1": false} {
		c := newcomer(t, io.Discard)
		c.Servers = servers
		err := c.WithClient(c.root, func(*client.Client) error { return client.ErrNoAnswer })
		assert.Equal(t, ExitNoAnswer, ExitCode(err))
		assert.Equal(t, isHinted, strings.Contains(err.Error(), "'muster login'"), err)
	}
}

func TestNoAnswer_SendsNoHolderOfTheSecretToAnotherCluster(t *testing.T) {
	c := newcomer(t, io.Discard)
	c.Access.SecretFile = filepath.Join(t.TempDir(), "secret")
	c.lacksLogin = true
	require.Contains(t, c.NoAnswerHint(), "muster dev")

	require.NoError(t, tlsconf.WritePrivate(c.Access.SecretFile, tlsconf.NewSecret().Text()))
	require.NotContains(t, c.NoAnswerHint(), "muster dev")
	require.NotContains(t, c.withLoginHint(client.ErrNoAnswer).Error(), "muster login")
}

func TestNoLogin_IsToldOnceWhileTheCommandWaits(t *testing.T) {
	var log bytes.Buffer
	c := newcomer(t, &log)
	hintsAfter := func(wait time.Duration) int {
		log.Reset()
		synctest.Test(t, func(t *testing.T) {
			dial := c.dialDefaultServer()
			time.Sleep(wait)
			for range 2 {
				_, err := dial(t.Context(), "no address")
				require.Error(t, err)
			}
		})
		return strings.Count(log.String(), "'muster login'")
	}
	assert.Zero(t, hintsAfter(0))
	assert.Equal(t, 1, hintsAfter(loginHintDelay))
	c.Access.SecretFile = filepath.Join(t.TempDir(), "secret")
	require.NoError(t, tlsconf.WritePrivate(c.Access.SecretFile, tlsconf.NewSecret().Text()))
	assert.Zero(t, hintsAfter(loginHintDelay), "the owner of a server that is starting")
}
