package output

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRedactor(t *testing.T) {
	for text, want := range map[string]string{
		"plain\n": "plain\n", "a hunter2 b": "a *** b", "hunhunter2hunter22": "hun******", "hunter2": "***", "ends with hunt": "ends with hunt",
	} {
		for size := 1; size <= len(text); size++ {
			var got strings.Builder
			r := NewRedactor(&got, []string{"hunter22", "hunter2", ""})
			for part := range slices.Chunk([]byte(text), size) {
				_, _ = r.Write(part)
			}
			r.Flush()
			require.Equal(t, want, got.String(), "in writes of %d bytes", size)
		}
	}
}

func TestSecretLines(t *testing.T) {
	require.Equal(t, []string{"a long line", "abc"}, SecretLines([]string{"abc\n", "{\n a long line\n}", " \n", ""}))
}
