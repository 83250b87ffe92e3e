package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStats_Errors(t *testing.T) {
	address := (&fake{}).serve(t)
	for line, want := range map[string]string{
		"stats train/1 --rank 2": "name different ranks",
		"stats train --last -1s": "negative",
	} {
		code, out, errs := muster(t, append(strings.Fields(line), "--servers", address)...)
		require.NotZero(t, code, line)
		require.Empty(t, out, line)
		require.Contains(t, errs, want)
	}
}
