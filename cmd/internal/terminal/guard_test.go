package terminal

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/render"
)

func TestTerminalGuard(t *testing.T) {
	for text, want := range map[string]string{
		"\x1b[1;31m█ś\x1b[0m\t\r\x1b[K\n": "\x1b[1;31m█ś\x1b[0m\t\r\x1b[K\n",
		"\x1b]52;c;eA==\a":                "]52;c;eA==",
		"a\x1b[6n\x1b[?1049h\x05b":        "ab",
		"\u009b6n":                        "6n",
		"\xc2\x00\x9b6n":                  "\uFFFD\uFFFD6n",
		"\x1b\x1b[6n[6n":                  "[6n",
	} {
		for size := range len(text) {
			var got strings.Builder
			g := &terminalGuard{to: &got}
			for part := range slices.Chunk([]byte(text), size+1) {
				_, _ = g.Write(part)
			}
			require.Equal(t, want, got.String(), "%q in parts of %d", text, size+1)
		}
	}
	require.Equal(t, "a 6n", render.OneLine("a\u009b6n"))
}
