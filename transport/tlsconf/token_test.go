package tlsconf_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/transport/tlsconf"
)

func TestUnixLogin_OnlyItsSecretAcceptsIt(t *testing.T) {
	secret, claims := tlsconf.NewSecret(), bytes.Repeat([]byte("c"), 588)
	text := secret.UnixLogin(claims).Text()
	token, err := tlsconf.ParseToken(text)
	require.NoError(t, err)
	require.Equal(t, claims, secret.Claims(token))
	require.Nil(t, tlsconf.NewSecret().Claims(token))
	require.False(t, secret.Issued(token), "it is not a pass")

	signature, _, _ := strings.Cut(text, ".")
	_, otherClaims, _ := strings.Cut(secret.UnixLogin([]byte("other")).Text(), ".")
	mixed, err := tlsconf.ParseToken(signature + "." + otherClaims)
	require.NoError(t, err)
	require.Nil(t, secret.Claims(mixed))

	for _, damaged := range []string{signature, signature + ".", signature + ".!"} {
		_, err := tlsconf.ParseToken(damaged)
		require.ErrorIs(t, err, tlsconf.ErrToken)
	}
}
