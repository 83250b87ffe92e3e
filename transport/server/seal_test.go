package server

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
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

func TestSeal_ScriptIsPartOfTheEnvironment(t *testing.T) {
	secret, from := tlsconf.NewSecret(), tlsconf.Peer{Protocol: tlsconf.ProtocolGRPC}
	keys := Keys{tlsconf.NewKeyring(secret)}
	sealOf := func(variables, script string) *musterv1.Environment {
		spec := &musterv1.WorldSpec{Environment: &musterv1.Environment{Variables: []byte(variables), Script: []byte(script)}}
		require.NoError(t, sealEnvironment(secret, from, nil, spec, rulesWithSeeds))
		require.Nil(t, spec.Environment.Script)
		require.Equal(t, variables, string(keys.OpenEnvironment(spec.Environment)))
		require.Equal(t, script, string(keys.OpenScript(spec.Environment)))
		return spec.Environment
	}
	const variables = "A=1\x00"
	first := sealOf(variables, "B=2\x00")
	require.True(t, proto.Equal(first, sealOf(variables, "B=2\x00")))
	require.NotEqual(t, first.Id, sealOf(variables, "other").Id)
	require.NotEqual(t, first.Id, sealOf(variables+"B=2\x00", "").Id)
	require.Nil(t, Keys{tlsconf.NewKeyring(tlsconf.NewSecret())}.OpenScript(first))

	require.GreaterOrEqual(t, len(keys.OpenSeed(first)), 16)
	require.NotContains(t, string(first.Id)+string(first.Sealed), string(keys.OpenSeed(first)))
	older := &musterv1.WorldSpec{Environment: &musterv1.Environment{Variables: []byte(variables), Script: []byte("B=2\x00")}}
	require.NoError(t, sealEnvironment(secret, from, nil, older, rulesWithSeeds-1))
	require.Nil(t, keys.OpenSeed(older.Environment), "an older leader would derive another key")
	require.Equal(t, first.Id, older.Environment.Id)

	// Releases have stored environments without a script in this way.
	plain := sealOf(variables, "")
	require.Equal(t, secret.Seal(fsm.CallerName(nil), "id of a submitted environment", []byte(variables))[:16], plain.Id)
	require.Equal(t, secret.Seal(string(plain.Id), "submitted environment", []byte(variables)), plain.Sealed)

	largest := sealOf(variables, strings.Repeat("x", fsm.MaxEnvironment-len(variables)))
	require.Less(t, proto.Size(largest), fsm.MaxEnvironment+fsm.MaxName, "the state must take it")
	open := &musterv1.WorldSpec{Environment: &musterv1.Environment{Script: []byte("echo")}}
	require.ErrorContains(t, sealEnvironment(nil, tlsconf.Peer{}, nil, open, rulesWithSeeds), fsm.OpenHasNoScript)
}
