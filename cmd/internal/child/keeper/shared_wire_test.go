package keeper

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWire_KeepsEveryByte(t *testing.T) {
	t.Parallel()
	specs := []Spec{
		{Program: "none"},
		{Program: "odd", Args: Strings{"", "\xff"}, Env: Strings{"A=\xfe\n", "B=", "C=" + strings.Repeat("x", 1<<20)}, Secrets: Strings{"s"}},
	}
	var stream bytes.Buffer
	for _, spec := range specs {
		message, err := encodeSpec(spec)
		require.NoError(t, err)
		_, err = decodeSpec(bytes.NewReader(message[:len(message)-1]))
		require.Error(t, err, "a program must not start with a part of its variables")
		stream.Write(message)
	}
	for _, want := range specs {
		got, err := decodeSpec(&stream)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	_, err := decodeSpec(strings.NewReader(`{"Program": "of another format"}`))
	require.ErrorContains(t, err, "too long")
}
