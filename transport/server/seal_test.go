package server

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/tlsconf"
)

func TestSeal_SameValueSealsAlike(t *testing.T) {
	secret, from := tlsconf.NewSecret(), tlsconf.Peer{Protocol: tlsconf.ProtocolGRPC}
	keys := Keys{tlsconf.NewKeyring(secret)}
	program := func(world, name, value string) *musterv1.Exec {
		exec := &musterv1.Exec{Secrets: []*musterv1.SecretVariable{{Name: name, Value: []byte(value)}}}
		require.NoError(t, seal(secret, from, world, exec))
		require.Nil(t, exec.Secrets[0].Value)
		return exec
	}
	first := program("w", "KEY", "hunter2")
	require.True(t, proto.Equal(first, program("w", "KEY", "hunter2")))
	require.NotEqual(t, first.Secrets[0].Sealed, program("wK", "EY", "hunter2").Secrets[0].Sealed)
	require.Equal(t, []byte("hunter2"), keys.Open("w", first.Secrets[0]))
	require.Equal(t, []byte{}, keys.Open("w", program("w", "KEY", "").Secrets[0]))
	require.Nil(t, keys.Open("other", first.Secrets[0]))
	require.ErrorContains(t, seal(secret, from, "w", first), "only nodes")
	require.ErrorContains(t, seal(nil, tlsconf.Peer{}, "w", first), "open cluster")
}
