package output

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEnding_IsOneLineOfText(t *testing.T) {
	const start = "stopped at 1970-01-01T00:00:00Z: "
	for why, want := range map[string]string{
		"":                              "",
		"a\nb\r\x1b[2J\u009b\u202eü":    start + "a b  [2J  ü",
		"open sesame":                   start + "open ***",
		"x" + strings.Repeat("ü", 9000): start + "x" + strings.Repeat("ü", 511) + "...",
	} {
		require.Equal(t, want, endingOf(why, []string{"sesame"}, time.Unix(0, 0).UTC()))
	}
}
